package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Interruption;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Verifier;
import dev.lockstep.block.Closer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestDefinitions;
import dev.lockstep.cluster.guest.GuestHandover;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.guest.domain.FirmwareKind;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.colo.runtime.Task;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Restores a backup into a cluster, as a client of this host's service. Not thread-safe.
///
/// New volumes exist only once all of them are complete. Volumes that are overwritten first get a snapshot, which
/// keeps other clients and guests away, and becomes the operator's when the restore has succeeded.
///
/// @hidden
public final class ClusterRestore {
    private final ClusterClient client;
    private final Network network;
    private final Repository repository;
    private final Manifest.Backup backup;
    private final boolean force;
    private final Consumer<String> progress;
    private final Contents contents;
    private final ClusterStatus cluster;
    private final SettingsRestore settings;
    private final RestoreWriter writer;

    /// @param network opens the volumes' exports
    /// @param force whether existing volumes may be overwritten
    public ClusterRestore(
            ClusterClient client,
            Network network,
            Repository repository,
            Manifest.Backup backup,
            boolean force,
            Consumer<String> progress)
            throws IOException, InterruptedException {
        this.client = client;
        this.network = network;
        this.repository = repository;
        this.backup = backup;
        this.force = force;
        this.progress = progress;
        contents = Contents.of(repository.attachments(backup));
        cluster = client.status();
        if (cluster.fault() != null) {
            throw new IOException(cluster.fault());
        }
        settings = new SettingsRestore(client, cluster, contents, progress);
        writer = new RestoreWriter(network, repository, settings);
    }

    /// Chooses the drive class of new volumes: empty for any drive, or null for the class in the backup.
    public void setDriveClass(@Nullable String driveClass) {
        writer.setDriveClass(driveClass);
    }

    /// Restores one disk of the backup as a volume.
    public void volume(Manifest.Disk disk, String name) throws IOException, InterruptedException {
        RestorePart part = plan(disk, name, null);
        if (part.existing() == null) {
            write(List.of(part), null, () -> {});
        } else {
            verify(List.of(part));
            String guest = part.existing().guest();
            if (guest != null && !describe(guest).localDisks().isEmpty()) {
                throw new IOException("the guest %s has disks outside the cluster. Run `lockstep guest import` first"
                        .formatted(Names.quote(guest)));
            }
            write(List.of(part), guest, () -> {});
        }
    }

    /// Restores a guest, which is left stopped. Under another name, it gets a new UUID and new MAC addresses.
    public void guest(String name) throws IOException, InterruptedException {
        Definition saved = contents.guest();
        if (saved == null) {
            throw new IOException(
                    "backup %d is not that of a guest; pass --volume to restore a disk".formatted(backup.id()));
        }
        Optional<GuestStatus> existing =
                cluster.guests().stream().filter(it -> it.name().equals(name)).findAny();
        if (existing.isPresent()) {
            requireReplaceable(existing.get(), saved);
        }
        Map<String, String> names = saved.volumesOfCopy(name);
        List<RestorePart> parts = new ArrayList<>();
        for (Manifest.Disk disk : backup.disks()) {
            if (contents.media().containsKey(disk.name())) {
                continue;
            }
            parts.add(plan(disk, names.getOrDefault(disk.name(), disk.name()), name));
        }
        verify(overwritten(parts));
        MediaRestore media = restoreMedia();
        writer.expectGuest(parts);
        write(parts, existing.isPresent() ? name : null, () -> {
            Path socket = socket(names.values().iterator().next());
            String xml = GuestDefinitions.copy(
                    media.insertInto(saved.xml(), socket), socket, name, names, !name.equals(saved.name()));
            var _ = client.call(
                    GuestCalls.CREATE,
                    new GuestCalls.Create(name, xml, false, saved.restartAfterSeconds(), existing.isPresent(), 0));
            if (existing.isEmpty() && contents.policy() != null) {
                settings.setPolicy(name, contents.policy());
            }
        });
    }

    private MediaRestore restoreMedia() throws IOException, InterruptedException {
        MediaVolumes volumes = new MediaVolumes(client, network, progress);
        MediaRestore media = new MediaRestore(volumes, repository, cluster);
        for (Manifest.Disk disk : backup.disks()) {
            String sha256 = contents.media().get(disk.name());
            if (sha256 != null) {
                RestorePart part = new RestorePart(disk, disk.name(), null);
                media.restore(disk, sha256, contents.replicas().getOrDefault(disk.name(), 0), () -> {
                    writer.plan(List.of(part));
                    return writer.create(
                            part,
                            replicas -> volumes.obtain(
                                    disk.name(), sha256, part.sizeBytes(), replicas, it -> writer.fill(part, it)));
                });
            }
        }
        return media;
    }

    /// Runs a step while this host may write to the volumes of a guest, if there is one.
    private void withGuest(@Nullable String guest, Task.Action step) throws IOException, InterruptedException {
        if (guest == null) {
            step.run();
            return;
        }
        GuestHandover.Request request = new GuestHandover.Request(guest);
        try {
            var _ = client.call(GuestHandover.TAKE, request);
            step.run();
        } finally {
            var _ = client.call(GuestHandover.RELEASE, request);
        }
    }

    private GuestDefinitions.Stored describe(String guest) throws IOException, InterruptedException {
        return client.call(GuestCalls.DESCRIBE, new GuestCalls.Describe(guest));
    }

    private Path socket(String volume) throws IOException, InterruptedException {
        if (NbdUri.parse(client.volume(volume).export()).address() instanceof Address.Unix(Path path)) {
            return path;
        }
        throw new IOException("guests need a Unix socket, but this host exports the volumes over TCP");
    }

    private void requireReplaceable(GuestStatus guest, Definition saved) throws IOException, InterruptedException {
        if (!force) {
            throw new IOException("it exists. Pass --force to overwrite it, or choose another name");
        }
        if (!describe(guest.name()).uuid().equals(saved.uuid())) {
            throw new IOException("it exists with another UUID than in the backup. Run `lockstep guest remove` first");
        }
        requireWritable(guest);
    }

    private static void requireWritable(GuestStatus guest) throws IOException {
        if (!guest.isStopped() && guest.state() != GuestStatus.State.LOST) {
            throw new IOException("the guest %s is %s. Run `lockstep guest stop` first"
                    .formatted(Names.quote(guest.name()), guest.state()));
        }
    }

    /// @param guest the guest that is being restored; null if there is none
    private RestorePart plan(Manifest.Disk disk, String name, @Nullable String guest)
            throws IOException, InterruptedException {
        VolumeStatus existing = cluster.volumes().stream()
                .filter(it -> it.name().equals(name))
                .findAny()
                .orElse(null);
        if (existing == null) {
            return new RestorePart(disk, name, null);
        }
        if (existing.sha256() != null) {
            throw new IOException("the volume %s is read-only. Choose another name".formatted(name));
        }
        if (!force) {
            throw new IOException(
                    "the volume %s exists. Pass --force to overwrite it, or choose another name".formatted(name));
        }
        String user = existing.guest();
        if (guest != null && user != null && !guest.equals(user)) {
            throw new IOException(
                    "the volume %s belongs to the guest %s. Choose another name".formatted(name, Names.quote(user)));
        }
        requireUnused(cluster, client.awaitDisconnects(existing));
        RestorePart part = new RestorePart(disk, name, existing);
        if (user != null || guest != null) {
            requireFirmwareFits(part, existing);
        }
        return part;
    }

    /// Rejects a part that would leave a guest with firmware state that it cannot use.
    private void requireFirmwareFits(RestorePart part, VolumeStatus existing) throws IOException, InterruptedException {
        Path socket = socket(part.volume());
        String user = existing.guest();
        Definition saved = contents.guest();
        Optional<FirmwareKind> held = user == null
                ? Optional.empty()
                : FirmwareKind.of(DomainXml.parse(describe(user).xml(), socket), part.volume());
        Optional<FirmwareKind> restored = saved == null
                ? held.filter(_ -> part.disk().name().equals(part.volume()))
                : FirmwareKind.of(
                        DomainXml.parse(saved.xml(), socket), part.disk().name());
        if (held.isPresent() && !held.equals(restored)) {
            throw new IOException(
                    "the volume %s holds %s of a guest, and the backup's disk %s does not. Choose another disk or another name"
                            .formatted(part.volume(), held.get(), part.disk().name()));
        }
        if (restored.isPresent() && !restored.get().fits(part.sizeBytes(), existing.sizeBytes())) {
            throw new IOException("the volume %s has %d bytes, but needs %d for %s in the backup. Choose another name"
                    .formatted(part.volume(), existing.sizeBytes(), part.sizeBytes(), restored.get()));
        }
    }

    /// Rejects a damaged backup or a wrong key before anything is changed.
    private void verify(List<RestorePart> parts) throws IOException, InterruptedException {
        long bytes = backup.disks().stream().mapToLong(Manifest.Disk::sizeBytes).sum();
        cluster.storageHosts().stream()
                .flatMap(host -> host.drives().stream())
                .forEach(drive -> repository.expectWrites(Path.of(drive.path()), bytes));
        for (RestorePart part : parts) {
            new Verifier(repository, Verifier.Depth.CHECKSUM)
                    .require(part.disk().file(), "restore " + part.disk().name());
            try (Closer resources = new Closer()) {
                Gate _ = repository.openDisk(part.disk(), resources);
            }
        }
    }

    private static List<RestorePart> overwritten(List<RestorePart> parts) {
        return parts.stream().filter(it -> it.existing() != null).toList();
    }

    private void planAndWrite(List<RestorePart> parts, @Nullable String guest, Task.Action then)
            throws IOException, InterruptedException {
        boolean isLost = guest != null
                && client.status().guests().stream().anyMatch(it -> it.name().equals(guest) && !it.isStopped());
        // A rejection must not cost the guest its saved memory.
        writer.plan(parts);
        withGuest(guest, () -> {
            if (isLost) {
                // Its instance could write until now.
                writer.plan(parts);
            }
            writer.write(parts);
            then.run();
        });
    }

    /// Writes volumes after a snapshot of those that exist, and runs a step before it admits their clients.
    ///
    /// @param guest the existing guest that they belong to; null if there is none
    private void write(List<RestorePart> parts, @Nullable String guest, Task.Action then)
            throws IOException, InterruptedException {
        List<String> volumes =
                overwritten(parts).stream().map(RestorePart::volume).toList();
        if (volumes.isEmpty()) {
            planAndWrite(parts, guest, then);
            return;
        }
        // A service of an earlier release could not end the restore, and rejects this.
        var _ = client.call(BackupCalls.END_RESTORE, new BackupCalls.EndRestore(List.of()));
        String suffix = "@" + writer.snapshotName();
        List<String> names = volumes.stream().map(it -> it + suffix).toList();
        var _ = client.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(names, false, false, true));
        try {
            requireUnused(volumes);
            planAndWrite(parts, guest, then);
        } catch (IOException | InterruptedException e) {
            if (!writer.hasOverwritten()) {
                // The operator may have interrupted a long comparison.
                Interruption.shield(() -> deleteSnapshots(names));
                throw e;
            }
            throw new IOException(
                    "%s. The data may be partly overwritten, so clients are refused: repeat the command, or run `lockstep snapshot revert` and `lockstep snapshot delete` for %s"
                            .formatted(
                                    Objects.requireNonNullElse(e.getMessage(), "interrupted"),
                                    String.join(" and ", names)),
                    e);
        }
        for (String kept : client.call(BackupCalls.END_RESTORE, new BackupCalls.EndRestore(volumes))) {
            progress.accept("the overwritten data is kept as %1$s; `lockstep snapshot delete %1$s` frees its space"
                    .formatted(kept));
        }
    }

    /// Rejects the clients and guests that have arrived while the backup was verified.
    private void requireUnused(List<String> volumes) throws IOException, InterruptedException {
        ClusterStatus now = client.status();
        for (VolumeStatus volume : now.volumes()) {
            if (volumes.contains(volume.name())) {
                requireUnused(now, volume);
            }
        }
    }

    private static void requireUnused(ClusterStatus status, VolumeStatus volume) throws IOException {
        for (GuestStatus user : status.guests()) {
            if (user.name().equals(volume.guest())) {
                requireWritable(user);
            }
        }
        if (volume.holder() != null) {
            throw new IOException(volume.describeClaim());
        }
        if (volume.clients() > 0) {
            throw new IOException("the volume %s has clients. Disconnect them first".formatted(volume.name()));
        }
    }

    private void deleteSnapshots(List<String> names) throws IOException, InterruptedException {
        for (String name : names) {
            var _ = client.call(SnapshotCalls.DELETE, new SnapshotCalls.Delete(name, false));
        }
    }
}
