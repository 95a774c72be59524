package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Interruption;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Verifier;
import dev.lockstep.block.Closer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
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
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.runtime.Task;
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
/// A volume records its backup before its creation ends. A repeated restore keeps it, and adds what is missing.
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
    private Map<String, Integer> sitePlan = Map.of();
    private boolean isDeferred;
    private String remedy = "Pass --force to overwrite it, or choose another name";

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
        String source = SettingsRestore.source(repository.manifest(), backup);
        settings = new SettingsRestore(client, cluster, contents, source, progress);
        writer = new RestoreWriter(network, repository, settings);
    }

    /// Chooses the drive class of new volumes: empty for any drive, or null for the class in the backup.
    public void setDriveClass(@Nullable String driveClass) {
        writer.setDriveClass(driveClass);
    }

    /// Makes this restore a part of a [SiteRestore].
    ///
    /// @param plan the replicas with which each volume of the site starts. Unless it is empty, a restore with fewer
    ///     replicas than in the backup stays incomplete, because further ones would take the space of other volumes
    void joinSite(Map<String, Integer> plan) {
        sitePlan = plan;
        writer.limitReplicas(plan);
        remedy = "Pass --exclude, or restore the backup alone under another name";
    }

    /// Whether an earlier command has completed the work of [#original].
    boolean isRestored() {
        String guest = contents.guest() == null ? null : contents.guest().name();
        return disks().stream().allMatch(it -> settings.isMarked(it.name(), guest, true));
    }

    Optional<SavedSettings> savedSettings() {
        return Optional.ofNullable(contents.saved());
    }

    /// Whether [#original] has left replicas to [#requestReplicas]; see [#joinSite].
    boolean isDeferred() {
        return isDeferred;
    }

    /// Completes the volumes that a deferred restore has left, unless the operator has deleted them since.
    void requestReplicas() throws IOException, InterruptedException {
        List<RestorePart> parts = disks().stream()
                .filter(it -> isWritten(it, it.name()))
                .map(it -> part(it, it.name(), null))
                .toList();
        for (RestorePart part : parts) {
            settings.setReplicas(part.volume(), writer.replicas(part));
        }
        settings.mark(parts, true);
    }

    /// Whether an earlier command has written all data, and has left further work.
    boolean isUnfinished() {
        return disks().stream().allMatch(it -> isWritten(it, it.name()));
    }

    /// Returns the volumes that [#original] would create, and throws if a name is taken.
    ///
    /// @param exact see [RestoreWriter#estimate]
    List<Demand> estimate(boolean exact) throws IOException, InterruptedException {
        Definition saved = contents.guest();
        Manifest.Disk first = backup.disks().getFirst();
        List<RestorePart> parts = new ArrayList<>(
                saved == null ? List.of(plan(first, first.name(), null)) : planGuest(saved, saved.name()));
        backup.disks().stream()
                .filter(disk -> !disks().contains(disk))
                .filter(disk -> cluster.volumes().stream()
                        .noneMatch(it ->
                                Objects.equals(it.sha256(), contents.media().get(disk.name()))))
                .forEach(disk -> parts.add(part(disk, disk.name(), null)));
        List<Demand> demands = new ArrayList<>();
        for (RestorePart part : unwritten(parts)) {
            demands.add(writer.estimate(part, exact));
        }
        return demands;
    }

    /// Restores the guest or the volume of a scheduled backup under its own name.
    void original() throws IOException, InterruptedException {
        if (contents.guest() == null) {
            volume(disks().getFirst(), disks().getFirst().name());
        } else {
            guest(contents.guest().name());
        }
    }

    private RestorePart part(Manifest.Disk disk, String volume, @Nullable VolumeStatus existing) {
        return new RestorePart(disk, volume, existing, contents.keyIds().get(disk.name()));
    }

    /// Returns the backup's disks without a guest's ISO images.
    private List<Manifest.Disk> disks() {
        return backup.disks().stream()
                .filter(it -> contents.guest() == null || !contents.media().containsKey(it.name()))
                .toList();
    }

    /// Restores one disk of the backup as a volume.
    public void volume(Manifest.Disk disk, String name) throws IOException, InterruptedException {
        RestorePart part = plan(disk, name, null);
        if (part.existing() == null) {
            write(unwritten(List.of(part)), null, () -> {});
        } else {
            verify(List.of(part));
            String guest = part.existing().guest();
            if (guest != null && !describe(guest).localDisks().isEmpty()) {
                throw new IOException("the guest %s has disks outside the cluster. Run `lockstep guest import` first"
                        .formatted(Names.quote(guest)));
            }
            write(List.of(part), guest, () -> {});
        }
        complete(List.of(part));
    }

    /// Restores a guest, which is left stopped. Under another name, it gets a new UUID and new MAC addresses.
    public void guest(String name) throws IOException, InterruptedException {
        Definition saved = contents.guest();
        if (saved == null) {
            throw new IOException(
                    "backup %d is not that of a guest; pass --volume to restore a disk".formatted(backup.id()));
        }
        List<RestorePart> parts = planGuest(saved, name);
        boolean exists = cluster.guests().stream().anyMatch(it -> it.name().equals(name));
        if (!isAdded(name)) {
            writeGuest(saved, name, parts, exists);
        }
        if (contents.policy() != null && (!exists || isAdded(name))) {
            settings.setPolicy(name, contents.policy());
        }
        // A schedule could prune the snapshots of volumes that existed before.
        if (overwritten(parts).isEmpty() && (!exists || isAdded(name))) {
            settings.setSnapshotSchedule(Target.guest(name));
        }
        complete(parts);
    }

    /// Whether an incomplete restore of this backup has added a guest.
    private boolean isAdded(String guest) {
        return !force && disks().stream().allMatch(it -> settings.isMarked(it.name(), guest, false));
    }

    /// Whether an incomplete restore of this backup has written a disk to a volume.
    private boolean isWritten(Manifest.Disk disk, String volume) {
        return !force && disk.name().equals(volume) && settings.isMarked(volume, null, false);
    }

    private List<RestorePart> unwritten(List<RestorePart> parts) {
        return parts.stream().filter(it -> !isWritten(it.disk(), it.volume())).toList();
    }

    private List<RestorePart> planGuest(Definition saved, String name) throws IOException, InterruptedException {
        for (GuestStatus existing : cluster.guests()) {
            if (existing.name().equals(name) && !isAdded(name)) {
                requireReplaceable(existing, saved);
            }
        }
        Map<String, String> names = saved.volumesOfCopy(name);
        List<RestorePart> parts = new ArrayList<>();
        for (Manifest.Disk disk : disks()) {
            parts.add(plan(disk, names.getOrDefault(disk.name(), disk.name()), name));
        }
        return parts;
    }

    private void writeGuest(Definition saved, String name, List<RestorePart> parts, boolean exists)
            throws IOException, InterruptedException {
        Map<String, String> names = saved.volumesOfCopy(name);
        verify(overwritten(parts));
        MediaRestore media = restoreMedia();
        writer.expectGuest(parts);
        write(unwritten(parts), exists ? name : null, () -> {
            Path socket = socket(names.values().iterator().next());
            String inserted = media.insertInto(DomainXml.relocate(saved, socket), socket, sitePlan.keySet());
            String xml = GuestDefinitions.copy(inserted, socket, name, names, !name.equals(saved.name()));
            var _ = client.call(
                    GuestCalls.CREATE, new GuestCalls.Create(name, xml, false, saved.restartAfterSeconds(), exists, 0));
        });
    }

    /// Gives the new volumes their limits, which would have slowed the restore, their schedules and their remaining
    /// replicas.
    private void complete(List<RestorePart> parts) throws IOException, InterruptedException {
        for (RestorePart part :
                parts.stream().filter(it -> it.existing() == null).toList()) {
            if (part.keyId() != null
                    && !client.volume(part.volume()).lockedHosts().isEmpty()) {
                progress.accept("%s is encrypted, and refuses clients until you run %s"
                        .formatted(
                                part.volume(),
                                Advice.to(Action.UNLOCK_VOLUME)
                                        .onVolume(part.volume())
                                        .command()));
            }
            settings.setLimits(part.disk(), part.volume());
            settings.setSnapshotSchedule(Target.volume(part.volume()));
            if (sitePlan.isEmpty()) {
                settings.setReplicas(part.volume(), writer.replicas(part));
            } else {
                isDeferred |= client.volume(part.volume()).replicas() < writer.replicas(part);
            }
        }
        if (!isDeferred) {
            settings.mark(parts, true);
        }
    }

    private MediaRestore restoreMedia() throws IOException, InterruptedException {
        MediaVolumes volumes = new MediaVolumes(client, network, progress);
        MediaRestore media = new MediaRestore(volumes, repository, cluster);
        for (Manifest.Disk disk : backup.disks()) {
            String sha256 = contents.media().get(disk.name());
            if (sha256 != null) {
                RestorePart part = part(disk, disk.name(), null);
                media.restore(disk, sha256, contents.replicas().getOrDefault(disk.name(), 0), () -> {
                    writer.plan(List.of(part));
                    String name = writer.create(
                            part,
                            replicas -> volumes.obtain(
                                    disk.name(), sha256, part.sizeBytes(), replicas, it -> writer.fill(part, it)));
                    settings.setReplicas(name, writer.replicas(part));
                    return name;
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
            throw new IOException("it exists. " + remedy);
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
        if (isWritten(disk, name)) {
            progress.accept("%s keeps its present data, because an earlier command has restored it".formatted(name));
        }
        if (existing == null || isWritten(disk, name)) {
            return part(disk, name, null);
        }
        if (existing.health() == VolumeStatus.Health.CREATING) {
            throw new IOException(
                    "another command is creating the volume %1$s. Wait for it, or if its host is lost, run `lockstep volume delete %1$s`"
                            .formatted(name));
        }
        if (existing.sha256() != null) {
            throw new IOException("the volume %s is read-only. Choose another name".formatted(name));
        }
        if (!force) {
            throw new IOException("the volume %s exists. %s".formatted(name, remedy));
        }
        String user = existing.guest();
        if (guest != null && user != null && !guest.equals(user)) {
            throw new IOException(
                    "the volume %s belongs to the guest %s. Choose another name".formatted(name, Names.quote(user)));
        }
        requireUnused(cluster, client.awaitDisconnects(existing));
        RestorePart part = part(disk, name, existing);
        if (part.keyId() != null && !part.keyId().equals(existing.keyId())) {
            throw new IOException(
                    "the volume %s is not encrypted with the key of the backup's disk. Choose another name, or delete it first"
                            .formatted(name));
        }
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
                        DomainXml.parse(DomainXml.relocate(saved, socket), socket),
                        part.disk().name());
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
