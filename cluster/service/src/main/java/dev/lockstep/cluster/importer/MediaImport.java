package dev.lockstep.cluster.importer;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.guest.domain.DomainDisk;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.guest.domain.Medium;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.volume.ReadOnlyExports;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.stream.Stream;
/// Moves the ISO images of one domain into read-only volumes. One thread runs it once.
///
/// A volume is complete or absent, and the next import finds it by its content, so an interruption needs no record.

final class MediaImport {
    private final MediaVolumes volumes;
    private final Virsh virsh;
    private final int replicas;
    private final Consumer<String> progress;

    /// The volume for each [DomainDisk#source]; empty if that stays outside the cluster.
    private final Map<String, Optional<String>> copies = new HashMap<>();

    MediaImport(ClusterClient client, Virsh virsh, int replicas, Consumer<String> progress) {
        volumes = new MediaVolumes(client, Network.of(PairTls.NONE), progress);
        this.virsh = virsh;
        this.replicas = replicas;
        this.progress = progress;
    }

    /// Copies the images of the definition and of the instance, and switches the instance to their volumes.
    void copy(DomainXml next, DomainXml live) throws IOException, InterruptedException {
        List<Medium> attached = live.isActive() ? live.media() : List.of();
        for (Medium medium :
                Stream.concat(next.media().stream(), attached.stream()).toList()) {
            if (medium.isPlainImage() && !copies.containsKey(medium.drive().source())) {
                copies.put(medium.drive().source(), copy(medium));
            }
        }
        for (Medium medium : attached) {
            Optional<String> volume = copyOf(medium);
            if (volume.isPresent()) {
                switchInstance(medium.drive(), volume.get());
            }
        }
    }

    /// Makes a definition use the volumes. A drive that libvirt has switched gets the read-only export.
    void insertInto(DomainXml next) {
        for (Medium medium : next.media()) {
            medium.drive().volume().or(() -> copyOf(medium)).ifPresent(medium::moveTo);
        }
    }

    private Optional<String> copyOf(Medium medium) {
        return copies.getOrDefault(medium.drive().source(), Optional.empty()).filter(_ -> medium.isPlainImage());
    }

    private Optional<String> copy(Medium medium) throws IOException, InterruptedException {
        DomainDisk drive = medium.drive();
        Path file;
        try {
            file = Path.of(
                    medium.pool().isEmpty() ? drive.path() : Virsh.pathInPool(medium.pool(), medium.nameInPool()));
        } catch (IOException e) {
            return skip(drive, String.valueOf(e.getMessage()));
        }
        if (!Files.isRegularFile(file) || Files.size(file) == 0) {
            return skip(drive, file + (Files.exists(file) ? " is not an image file" : " does not exist"));
        }
        try (OpenImage image = ImportSource.open(file.toString(), drive.format())) {
            Gate source = image.connect(true);
            Consumer<String> lines = line -> progress.accept(drive.target() + ": " + line);
            lines.accept("reading " + file);
            String volume = volumes.obtain(
                    String.valueOf(file.getFileName()),
                    MediaVolumes.digest(source),
                    MediaVolumes.sizeOf(source),
                    replicas,
                    export -> ImageCopy.run(source, file.toString(), export, lines));
            lines.accept("using the read-only volume " + volume);
            return Optional.of(volume);
        }
    }

    private Optional<String> skip(DomainDisk drive, String cause) {
        progress.accept(
                "warning: the medium in %s is not copied, because %s. Eject it with `virsh change-media`, or correct that and run the command again"
                        .formatted(drive.target(), cause));
        return Optional.empty();
    }

    /// Changing the medium instead would eject it, which a running installer does not survive. A failover needs only
    /// the definition, so a failure does not end the import.
    private void switchInstance(DomainDisk drive, String volume) throws InterruptedException {
        try {
            if (drive.mirrorVolume().equals(Optional.of(volume))) {
                // An interrupted import has left this job.
                String _ = virsh.run("blockjob", drive.target(), "--abort");
            }
            new BlockCopy(virsh, progress).run(drive, volume + ReadOnlyExports.UNCHANGED);
        } catch (IOException e) {
            // With discards, QEMU's mirror job begins by zeroing its target, which the volume rejects.
            String cause = drive.discards()
                    ? "QEMU cannot switch a drive with discard='unmap' to a read-only volume"
                    : e.getMessage();
            progress.accept(
                    "warning: the instance reads %s from its file until its next start, and a migration needs that file: %s"
                            .formatted(drive.target(), cause));
        }
    }
}
