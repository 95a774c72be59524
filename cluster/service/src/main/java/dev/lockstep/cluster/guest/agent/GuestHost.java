package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.volume.VolumeFence;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Optional;

/// What guests use of a host's service.
///
/// @param export the NBD socket, which must have the same path on all hosts
public record GuestHost(String name, Address export, VolumeFence volumes, Peers monitors, Libvirt libvirt) {
    Path socket() throws IOException {
        if (export instanceof Address.Unix(Path path)) {
            return path;
        }
        throw new IOException("guests need a Unix socket, but this host exports the volumes at " + export);
    }

    /// Rejects a guest that must not start on one of its volumes.
    void requireStartable(ClusterView view, Definition guest) throws IOException {
        for (String volume : guest.volumes()) {
            Optional<String> refusal = new SnapshotIndex(view.catalog()).refusal(volume);
            if (refusal.isPresent()) {
                throw new IOException(refusal.get());
            }
        }
    }
}
