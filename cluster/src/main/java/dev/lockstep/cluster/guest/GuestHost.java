package dev.lockstep.cluster.guest;

import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Optional;
import java.util.Set;

/// What guests use of a host's service.
///
/// @param export the NBD socket, which must have the same path on all hosts
/// @hidden
public record GuestHost(String name, Address export, PairTls tls, Volumes volumes) {
    Path socket() throws IOException {
        if (export instanceof Address.Unix(Path path)) {
            return path;
        }
        throw new IOException("guests need a Unix socket, but this host exports the volumes at " + export);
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

        /// Returns the number of connections on all hosts that respond.
        int clients(String volume) throws IOException, InterruptedException;
    }
}
