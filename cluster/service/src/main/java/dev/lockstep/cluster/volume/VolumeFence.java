package dev.lockstep.cluster.volume;

import dev.lockstep.colo.volume.FailureHold;
import java.io.IOException;
import java.util.Optional;
import java.util.Set;

/// Gives one user, such as a guest or a mount, the exclusive use of a volume. Implementations are thread-safe.
///
/// On the volume's primary, [#setWriters] excludes the other hosts. On the user's host, [#setSupervised] keeps the
/// user from continuing on a volume that has lost its writes.
public interface VolumeFence {
    /// Returns the hosts that may write to a volume if this host is its primary; otherwise empty. It does
    /// not block.
    Optional<Set<String>> writers(String volume);

    /// Returns when only these hosts can write to a volume, and no write of another host is in flight.
    ///
    /// @param hosts empty for all
    /// @throws IOException if this host is not the primary
    void setWriters(String volume, Set<String> hosts) throws IOException, InterruptedException;

    /// Sets whether a guest or a mount on this host uses a volume. If so, requests wait for a primary without a
    /// time limit, and all of them fail after a loss of writes. False forgets that loss. It does not block.
    void setSupervised(String volume, boolean supervised);

    /// Returns the failed requests that a volume repeats; empty if this host does not serve it. It does not block.
    Optional<FailureHold> failureHold(String volume);

    /// Whether a supervised volume lacks writes that this host has acknowledged. It does not block.
    boolean hasLostWrites(String volume);

    /// Returns a token for the history of a volume's primary; empty before the first route. It does not block.
    Optional<String> history(String volume);

    /// Makes the requests of a supervised volume fail while it [#mayLackWrites]. It does not block.
    ///
    /// @param history empty to require none
    void requireHistory(String volume, String history);

    /// Whether a volume may have lost writes since it had a [#history]. It does not block.
    boolean mayLackWrites(String volume, String history);

    /// Whether this host has a route to the primary of a volume, and offers at least this size. It does not
    /// block.
    boolean serves(String volume, long minBytes);

    /// Closes this host's NBD connections that were given a smaller size than the volume has now.
    void disconnectOutdated(String volume);

    /// Returns the number of connections on all hosts that respond.
    int clients(String volume) throws IOException, InterruptedException;
}
