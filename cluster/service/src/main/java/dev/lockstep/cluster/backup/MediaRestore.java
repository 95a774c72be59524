package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Verifier;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.guest.domain.Medium;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/// Gives a guest that is being restored its ISO images: the cluster's volumes with the same content, or else new ones
/// from the backup. Not thread-safe.
final class MediaRestore {
    private final MediaVolumes volumes;
    private final Repository repository;
    private final ClusterStatus cluster;

    /// The volume for each medium of the backup; empty if the cluster cannot have it.
    private final Map<String, Optional<String>> restored = new HashMap<>();

    MediaRestore(MediaVolumes volumes, Repository repository, ClusterStatus cluster) {
        this.volumes = volumes;
        this.repository = repository;
        this.cluster = cluster;
    }

    /// Restores a medium unless the cluster has it. A damaged one is left out, so that it does not cost the guest.
    ///
    /// @param replicas the least number of copies of a volume that the cluster has
    /// @param creation creates the volume, and returns its name
    void restore(Manifest.Disk disk, String sha256, int replicas, Task.Work<String> creation)
            throws IOException, InterruptedException {
        Optional<String> volume = volumes.reuse(sha256, replicas);
        if (volume.isEmpty()) {
            Optional<String> obstacle = obstacle(disk);
            obstacle.ifPresent(
                    it -> volumes.progress().accept("warning: %s is not restored: %s".formatted(disk.name(), it)));
            if (obstacle.isEmpty()) {
                volume = Optional.of(creation.run());
            }
        }
        restored.put(disk.name(), volume);
    }

    private Optional<String> obstacle(Manifest.Disk disk) throws IOException, InterruptedException {
        return Optional.ofNullable(new Verifier(repository, Verifier.Depth.CHECKSUM).damage(disk.file()))
                .or(() -> Optional.ofNullable(repository.manifest().loss(disk)));
    }

    /// Returns a guest's XML with the restored media. A drive whose volume the cluster lacks is emptied.
    ///
    /// @param expected the volumes that the same command restores
    String insertInto(String xml, Path socket, Set<String> expected) throws IOException {
        DomainXml domain = DomainXml.parse(xml, socket);
        for (Medium medium : domain.media()) {
            medium.drive()
                    .volume()
                    .ifPresent(saved -> restored.getOrDefault(
                                    saved, Optional.of(saved).filter(it -> expected.contains(it) || isUsable(it)))
                            .ifPresentOrElse(medium::moveTo, () -> eject(medium, saved)));
        }
        return domain.text();
    }

    private boolean isUsable(String export) {
        return cluster.volumes().stream()
                .filter(it -> it.sha256() == null || it.health() != VolumeStatus.Health.UNAVAILABLE)
                .anyMatch(it -> export.equals(it.name()) || export.startsWith(it.name() + "@"));
    }

    private void eject(Medium medium, String volume) {
        volumes.progress()
                .accept("warning: %s is ejected from %s, because that volume is missing or unavailable"
                        .formatted(volume, medium.drive().target()));
        medium.eject();
    }
}
