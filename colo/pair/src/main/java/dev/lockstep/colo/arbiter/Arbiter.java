package dev.lockstep.colo.arbiter;

import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Nonce;
import java.io.IOException;
import java.util.Optional;

/// Allows at most one node of a pair to continue without its peer.
///
/// Methods may be called from any thread. They block for seconds if the arbiter is unreachable.
public interface Arbiter extends AutoCloseable {
    /// The arbiter has rejected a claim.
    final class Refusal extends IOException {
        private static final long serialVersionUID = 1;

        /// [FailureSource#PEER_PROMOTED] if the peer holds the grant; [FailureSource#ARBITER] if a retry may
        /// succeed.
        public final FailureSource source;

        /// Creates a refusal with a message for the operator.
        public Refusal(FailureSource source, String message) {
            super(message);
            this.source = source;
        }
    }

    /// Seconds after its last renewal at which a primary's lease expires. etcd's minimum is 2 with its
    /// default settings.
    int LEASE_SECONDS = 3;

    /// Grants a claim. Repeating a claim is harmless.
    ///
    /// @throws Refusal if the claim is rejected
    /// @throws IOException if the arbiter is unreachable or the outcome is unknown
    void grant(Claim claim) throws IOException, InterruptedException;

    /// Throws what [#grant] would throw, without changing anything.
    void check(Claim claim) throws IOException, InterruptedException;

    /// Renews the lease of a pair's primary. The primary calls this several times in [#LEASE_SECONDS].
    ///
    /// @return the last grant
    /// @throws IOException if the arbiter could not grant a claim now
    Optional<Claim.Grant> renew(Nonce pair) throws IOException, InterruptedException;

    /// Reads the state of a pair, so that a later loss of it is detected. A node that is not the primary
    /// calls this as often as the primary calls [#renew].
    ///
    /// @return false if no primary holds a lease
    /// @throws IOException if the arbiter could not grant a claim now
    default boolean watch(Nonce pair) throws IOException, InterruptedException {
        ping();
        return true;
    }

    /// Reports that the peer was connected and in sync at a [System#nanoTime]. An arbiter that lost its
    /// state before then grants claims again. Does not block.
    default void peerInSync(long nanos) {}

    /// Checks that the arbiter is reachable.
    void ping() throws IOException, InterruptedException;

    @Override
    void close();
}
