package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.colo.volume.FailureHold;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Optional;
import java.util.Set;

/// What guests use of a host's service.
///
/// @param export the NBD socket, which must have the same path on all hosts
/// @hidden
public record GuestHost(String name, Address export, Volumes volumes, Peers monitors, Libvirt libvirt) {
    Path socket() throws IOException {
        if (export instanceof Address.Unix(Path path)) {
            return path;
        }
        throw new IOException("guests need a Unix socket, but this host exports the volumes at " + export);
    }

    /// Rejects a guest that must not start on one of its volumes.
    void requireStartable(ClusterView view, Definition guest) throws IOException {
        for (String volume : guest.volumes()) {
            Optional<String> refusal = volumes.refusal(view, volume);
            if (refusal.isPresent()) {
                throw new IOException(refusal.get());
            }
        }
    }

    /// The volumes of the cluster, as one host reaches them. Implementations are thread-safe.
    public interface Volumes {
        /// Returns the hosts that may write to a volume if this host is its primary; otherwise empty. It does
        /// not block.
        Optional<Set<String>> writers(String volume);

        /// Returns when only these hosts can write to a volume, and no write of another host is in flight.
        ///
        /// @param hosts empty for all
        /// @throws IOException if this host is not the primary
        void setWriters(String volume, Set<String> hosts) throws IOException, InterruptedException;

        /// Sets whether a guest on this host uses a volume. If so, requests wait for a primary without a time
        /// limit, and all of them fail after a loss of writes. False forgets that loss. It does not block.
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

        /// Returns why a guest must not start on a volume; empty if it may. It does not block.
        Optional<String> refusal(ClusterView view, String volume);

        /// Returns the number of connections on all hosts that respond.
        int clients(String volume) throws IOException, InterruptedException;
    }
}
