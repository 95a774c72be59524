package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.graph.SameConnection;

/// A request that survives a reconnect. If its connection is lost before the reply, the thread that awaits it waits
/// for a new connection and sends it again.
///
/// **Why a retry is safe.** The server may have executed a lost request fully, partly or not at all. The caller has
/// not seen it complete, and overlapping requests in flight are unordered, so executing it again breaks no
/// guarantee:
///
/// - Read, status and cache requests change nothing.
/// - Writes, zeroes and discards put the same bytes in the same place, with the same FUA.
/// - A flush covers the requests that completed before it was first sent, and all of those reached the server.
///
/// The risk is a *late* first execution, after the retry has completed and the range has been overwritten. A
/// request that changes data is therefore retried only if it was never sent, or if the server ended the connection
/// (end of file or reset), as it does when its process exits. If the client timed out, the server may still execute
/// the request, so the request fails.
///
/// **Limits.** A network that drops a connection's state is indistinguishable from a server that exited. A server
/// that lost acknowledged but unflushed writes in a power failure would complete a later flush successfully;
/// [WriteVerifier] detects that within its limits. A caller that cannot accept these, such as the replicated pair,
/// leaves [Timeouts#reconnectDelay] at zero and treats the loss as a disk failure.
final class Replay implements Pending {
    /// A request during which the connection was lost this often is probably the cause.
    private static final int ATTEMPTS_MAX = 16;

    private final Connections connections;
    private final Attempt attempt;
    private ClientRequest request;

    /// Sends the request on a connection.
    interface Attempt {
        ClientRequest on(NbdConnection connection);
    }

    /// Sends the request for the first time.
    Replay(Connections connections, Attempt attempt) {
        this.connections = connections;
        this.attempt = attempt;
        NbdConnection picked = connections.pick();
        NbdConnection lost = SameConnection.isViolated() ? connections.replaced : null;
        this.request = attempt.on(lost == null ? picked : lost);
    }

    /// The last attempt; once awaited, the one that succeeded.
    ClientRequest request() {
        return request;
    }

    @Override
    public void await() throws BlockException {
        for (int attempts = 1; ; attempts++) {
            try {
                request.await();
                return;
            } catch (BlockException e) {
                if (!connections.reconnects() || !request.isSafeToRepeat() || attempts == ATTEMPTS_MAX) {
                    throw e;
                }
                NbdConnection next = connections.await();
                if (SameConnection.isRequired()) {
                    throw e;
                }
                request = attempt.on(next);
            }
        }
    }
}
