package dev.lockstep.cluster.backup;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Restorer;
import dev.lockstep.backup.Verifier;
import dev.lockstep.block.Closer;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.VolumeStatus;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.Definition;
import dev.lockstep.cluster.guest.GuestDefinitions;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.snapshot.SnapshotIndex;
import dev.lockstep.cluster.snapshot.SnapshotStatus;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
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
/// is deleted when the restore has succeeded.
///
/// @hidden
public final class ClusterRestore {
    private static final int SECTOR_BYTES = 512;

    /// @param existing null if the volume is new
    private record Part(
            Manifest.Disk disk, String volume, @Nullable VolumeStatus existing) {
        long sizeBytes() {
            return Math.ceilDiv(disk.sizeBytes(), SECTOR_BYTES) * SECTOR_BYTES;
        }
    }

    private final ClusterClient client;
    private final Repository repository;
    private final Manifest.Backup backup;
    private final boolean force;
    private final Consumer<String> progress;
    private final Contents contents;
    private final ClusterStatus cluster;

    /// @param force whether existing volumes may be overwritten
    public ClusterRestore(
            ClusterClient client,
            Repository repository,
            Manifest.Backup backup,
            boolean force,
            Consumer<String> progress)
            throws IOException, InterruptedException {
        this.client = client;
        this.repository = repository;
        this.backup = backup;
        this.force = force;
        this.progress = progress;
        contents = Contents.of(repository.attachments(backup));
        cluster = client.status();
        if (cluster.fault() != null) {
            throw new IOException(cluster.fault());
        }
    }

    /// Restores one disk of the backup as a volume.
    public void volume(Manifest.Disk disk, String name) throws IOException, InterruptedException {
        Part part = plan(disk, name, null);
        if (part.existing() == null) {
            create(List.of(part), () -> {});
        } else {
            verify(List.of(part));
            String guest = part.existing().guest();
            if (guest != null && !describe(guest).localDisks().isEmpty()) {
                throw new IOException("the guest %s has disks outside the cluster. Run `lockstep guest import` first"
                        .formatted(Names.quote(guest)));
            }
            withSnapshot(List.of(name), guest != null, () -> {
                if (guest != null) {
                    discardLocalState(guest);
                }
                overwrite(part);
            });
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
        List<Part> fresh = new ArrayList<>();
        List<Part> overwritten = new ArrayList<>();
        for (Manifest.Disk disk : backup.disks()) {
            Part part = plan(disk, names.getOrDefault(disk.name(), disk.name()), name);
            (part.existing() == null ? fresh : overwritten).add(part);
        }
        verify(overwritten);
        ObjectNode request = Json.object().put("name", name).put("start", false).put("replace", existing.isPresent());
        withSnapshot(overwritten.stream().map(Part::volume).toList(), existing.isPresent(), () -> {
            if (existing.isPresent()) {
                discardLocalState(name);
            }
            create(fresh, () -> {
                for (Part part : overwritten) {
                    overwrite(part);
                }
            });
            String xml = GuestDefinitions.copy(
                    saved.xml(), socket(names.values().iterator().next()), name, names, !name.equals(saved.name()));
            JsonNode _ = client.execute(
                    "guest-create", request.put("xml", xml).put("restart-after", saved.restartAfterSeconds()));
        });
    }

    /// Discards a stopped guest's saved memory and its host's copy of the firmware state, which would not match.
    private void discardLocalState(String guest) throws IOException, InterruptedException {
        JsonNode _ = client.execute(
                "guest-create",
                Json.object()
                        .put("name", guest)
                        .put("replace", true)
                        .put("xml", describe(guest).xml()));
    }

    private GuestDefinitions.Stored describe(String guest) throws IOException, InterruptedException {
        return RecordJson.read(
                client.execute("guest-describe", Json.object().put("name", guest)), GuestDefinitions.Stored.class);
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

    private void requireWritable(GuestStatus guest) throws IOException {
        if (!guest.state().equals("stopped")) {
            throw new IOException("the guest %s is %s. Run `lockstep guest stop` first"
                    .formatted(Names.quote(guest.name()), guest.state()));
        }
        if (!guest.host().equals(cluster.host())) {
            throw new IOException("only %s may write to the volumes of the guest %s. Run this command there"
                    .formatted(guest.host(), Names.quote(guest.name())));
        }
    }

    /// @param guest the guest that is being restored; null if there is none
    private Part plan(Manifest.Disk disk, String name, @Nullable String guest) throws IOException {
        VolumeStatus existing = cluster.volumes().stream()
                .filter(it -> it.name().equals(name))
                .findAny()
                .orElse(null);
        if (existing == null) {
            return new Part(disk, name, null);
        }
        if (!force) {
            throw new IOException(
                    "the volume %s exists. Pass --force to overwrite it, or choose another name".formatted(name));
        }
        for (GuestStatus user : cluster.guests()) {
            if (user.name().equals(existing.guest())) {
                if (guest != null && !guest.equals(user.name())) {
                    throw new IOException("the volume %s belongs to the guest %s. Choose another name"
                            .formatted(name, Names.quote(user.name())));
                }
                requireWritable(user);
            }
        }
        if (existing.clients() > 0) {
            throw new IOException("the volume %s has clients. Disconnect them first".formatted(name));
        }
        return new Part(disk, name, existing);
    }

    /// Rejects a damaged backup or a wrong key before anything is changed.
    private void verify(List<Part> parts) throws IOException, InterruptedException {
        for (Part part : parts) {
            new Verifier(repository, Verifier.Depth.CHECKSUM)
                    .require(part.disk().file(), "restore " + part.disk().name());
            try (Closer resources = new Closer()) {
                Gate _ = repository.openDisk(part.disk(), resources);
            }
        }
    }

    private interface Step {
        void run() throws IOException, InterruptedException;
    }

    /// Creates and fills volumes, and then runs a step. All are deleted if anything fails or this process ends.
    private void create(List<Part> parts, Step then) throws IOException, InterruptedException {
        if (parts.isEmpty()) {
            then.run();
            return;
        }
        Part part = parts.getFirst();
        int wanted = contents.replicas().getOrDefault(part.disk().name(), 0);
        int replicas = Math.min(wanted, cluster.hosts().size());
        if (replicas < wanted) {
            progress.accept("%s gets %d replicas instead of %d, because the cluster has no more hosts"
                    .formatted(part.volume(), replicas, wanted));
        }
        VolumeStatus _ = client.create(part.volume(), part.sizeBytes(), replicas, export -> {
            write(part, export);
            create(parts.subList(1, parts.size()), then);
        });
    }

    private void overwrite(Part part) throws IOException, InterruptedException {
        VolumeStatus existing = Objects.requireNonNull(part.existing());
        if (existing.sizeBytes() < part.sizeBytes()) {
            VolumeStatus _ = client.resize(part.volume(), part.sizeBytes());
        }
        write(part, NbdUri.parse(existing.export()));
    }

    private void write(Part part, NbdUri export) throws IOException, InterruptedException {
        progress.accept("restoring " + part.volume());
        try (RemoteDevice volume = RemoteDevice.open(RemoteOptions.of(export))) {
            Restorer.restore(repository, part.disk(), volume, part.existing() != null);
            long end = part.disk().sizeBytes();
            if (volume.size() > end) {
                new Gate(volume).zero(end, volume.size() - end, WriteFlag.UNMAP);
                volume.flush();
            }
        }
    }

    /// Runs a step that overwrites volumes, with a snapshot of them that remains if it fails.
    ///
    /// @param inUse whether a guest has the volumes, which must not be started on a partial restore
    private void withSnapshot(List<String> volumes, boolean inUse, Step step) throws IOException, InterruptedException {
        String suffix = "@" + SnapshotIndex.BEFORE_RESTORE + Names.randomId().substring(0, 8);
        List<String> names = volumes.stream().map(it -> it + suffix).toList();
        if (!names.isEmpty()) {
            ObjectNode arguments = Json.object();
            names.forEach(arguments.putArray("names")::add);
            JsonNode _ = client.execute("snapshot-create", arguments);
            progress.accept("until the restore is complete, the present data is kept as " + String.join(", ", names));
        }
        try {
            step.run();
        } catch (IOException e) {
            throw names.isEmpty()
                    ? e
                    : new IOException(
                            "%s. %s partly overwritten: repeat the command, or run `lockstep snapshot revert` for %s"
                                    .formatted(
                                            e.getMessage(),
                                            inUse ? "Do not start the guest, which may be" : "The data may be",
                                            String.join(" and ", names)),
                            e);
        }
        // Earlier attempts have left snapshots too.
        for (String volume : volumes) {
            for (SnapshotStatus snapshot : RecordJson.readAll(
                    client.execute("snapshot-list", Json.object().put("name", volume)), SnapshotStatus.class)) {
                if (snapshot.name().startsWith(SnapshotIndex.BEFORE_RESTORE)) {
                    JsonNode _ = client.execute(
                            "snapshot-delete", Json.object().put("name", volume + "@" + snapshot.name()));
                }
            }
        }
    }
}
