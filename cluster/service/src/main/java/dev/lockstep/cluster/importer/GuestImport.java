package dev.lockstep.cluster.importer;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestCalls.Add;
import dev.lockstep.cluster.guest.GuestCalls.Added;
import dev.lockstep.cluster.guest.GuestCalls.ImportCheck;
import dev.lockstep.cluster.guest.GuestCalls.Importable;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.DomainDisk;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.guest.libvirt.FirmwareVolumes;
import dev.lockstep.cluster.procedure.SpaceEstimate;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.image.OpenImage;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Moves one domain's state into volumes. One thread runs it once.
///
/// The domain works after every step. libvirt switches each disk of an instance together with its definition. All
/// else takes effect with the new definition, in one step. Until a volume is in use, the domain's metadata lists it,
/// so that the next import can delete it.
public final class GuestImport {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(500);
    private static final Duration DELETE_TIMEOUT = Duration.ofSeconds(10);

    private final ClusterClient client;
    private final Virsh virsh;
    private final int replicas;
    private final @Nullable String driveClass;
    private final Consumer<String> progress;

    /// The volumes that this import has created and that are not in use yet, each as `NAME:ID`.
    private final Set<String> unused = new TreeSet<>();

    /// The images that no instance uses, by target. Their locks keep the domain from starting on them.
    private final Map<String, OpenImage> images = new LinkedHashMap<>();

    private final List<String> originals = new ArrayList<>();
    private final SpaceEstimate space = new SpaceEstimate();

    /// The name of the volume for each disk, by target.
    private final Map<String, String> names = new HashMap<>();

    private String prefix = "";

    private GuestImport(
            ClusterClient client, Virsh virsh, int replicas, @Nullable String driveClass, Consumer<String> progress) {
        this.client = client;
        this.virsh = virsh;
        this.replicas = replicas;
        this.driveClass = driveClass;
        this.progress = progress;
    }

    /// Imports a domain of this host, and returns the guest's status. Needs root.
    ///
    /// @param request the arguments of `guest-add`, whose `xml` and `start` are ignored
    /// @param replicas the number of copies of each new volume; 0 for the default
    /// @param driveClass that of the new volumes, apart from ISO images, which guests share; null for any drive
    public static Added run(
            ClusterClient client,
            Add request,
            int replicas,
            @Nullable String driveClass,
            boolean vhostUser,
            Consumer<String> progress)
            throws IOException, InterruptedException {
        Importable domain = client.call(
                GuestCalls.IMPORT_CHECK, new ImportCheck(request.name(), request.restartAfter(), vhostUser));
        Virsh virsh = new Virsh(domain.uuid(), Path.of(domain.socket()));
        Path lock = Path.of("/run/lockstep-import-%s.lock".formatted(virsh.uuid()));
        try (FileChannel file = FileChannel.open(lock, StandardOpenOption.CREATE, StandardOpenOption.WRITE)) {
            if (file.tryLock() == null) {
                throw new IOException("another import of it is running");
            }
            return new GuestImport(client, virsh, replicas, driveClass, progress).runLocked(request, vhostUser);
        } catch (IOException e) {
            throw new IOException(
                    "cannot import the guest %s: %s".formatted(Names.quote(request.name()), e.getMessage()), e);
        }
    }

    /// Lets the operator edit the definition of a guest of this host, and imports the result. Needs root.
    public static Added edit(ClusterClient client, String name, long timeoutSeconds, Consumer<String> progress)
            throws IOException, InterruptedException {
        try {
            var _ = client.call(GuestCalls.DESCRIBE, new GuestCalls.Describe(name));
            Importable domain = client.call(GuestCalls.IMPORT_CHECK, new ImportCheck(name, null, false));
            new Virsh(domain.uuid(), Path.of(domain.socket())).edit();
        } catch (IOException e) {
            throw new IOException(
                    "the definition of %s is unchanged: %s".formatted(Names.quote(name), e.getMessage()), e);
        }
        try {
            return run(client, new Add(name, null, null, false, timeoutSeconds), 0, null, false, progress);
        } catch (IOException e) {
            throw new IOException(
                    "%s. This host's libvirt has the change, but it may not be replicated; remove the cause, and run `lockstep guest edit` again"
                            .formatted(e.getMessage()),
                    e);
        }
    }

    private Added runLocked(Add request, boolean vhostUser) throws IOException, InterruptedException {
        removeUnused();
        try {
            String xml = copy(vhostUser);
            Added status = client.call(
                    GuestCalls.ADD, new Add(request.name(), request.restartAfter(), xml, false, request.timeout()));
            if (!originals.isEmpty()) {
                progress.accept("these originals are kept, and are no longer updated: " + String.join(", ", originals));
            }
            return status;
        } catch (IOException e) {
            try {
                removeUnused();
            } catch (IOException suppressed) {
                e.addSuppressed(suppressed);
            }
            throw e;
        } finally {
            for (OpenImage image : images.values()) {
                image.close();
            }
        }
    }

    /// Copies all state, and returns the new definition.
    private String copy(boolean vhostUser) throws IOException, InterruptedException {
        DomainXml live = virsh.live();
        DomainXml before = virsh.next();
        prefix = Definition.volumePrefix(before.name());
        List<DomainDisk> attached = live.isActive() ? live.localDisks() : List.of();
        check(before, attached, vhostUser);
        for (DomainDisk disk : before.localDisks()) {
            if (attached.stream().noneMatch(it -> it.target().equals(disk.target()))) {
                if (disk.path().isEmpty()) {
                    throw new IOException("its disk %s is not a file or a block device; start the domain first"
                            .formatted(disk.target()));
                }
                images.put(disk.target(), ImportSource.open(disk.path(), disk.format()));
            }
        }
        Optional<Path> variables = nvramFile(before, live.isActive());

        MediaImport media = new MediaImport(client, virsh, replicas, progress);
        media.copy(before, live);
        planSpace(attached);
        for (DomainDisk disk : attached) {
            copyAttached(disk);
        }
        Map<String, String> volumes = new HashMap<>();
        for (Map.Entry<String, OpenImage> image : images.entrySet()) {
            Gate source = image.getValue().connect(true);
            volumes.put(image.getKey(), create(image.getKey(), source, planned(image.getKey())));
        }

        DomainXml next = virsh.next();
        List<String> _ = next.takeImportVolumes();
        for (DomainDisk disk : live.writableDisks()) {
            // A pivot, also that of an interrupted import, has changed only the source in the definition.
            // The settings of a disk whose move is complete are the operator's.
            next.disk(disk.target())
                    .filter(it -> disk.volume().isEmpty() || it.isHalfMoved())
                    .ifPresent(DomainDisk::completeMove);
        }
        for (DomainDisk disk : next.localDisks()) {
            String volume = volumes.get(disk.target());
            if (volume == null
                    || before.disk(disk.target())
                            .filter(it -> it.source().equals(disk.source()))
                            .isEmpty()) {
                throw new IOException(
                        "its disk %s has changed meanwhile; run the command again".formatted(disk.target()));
            }
            originals.add(disk.path());
            disk.moveTo(volume);
        }
        media.insertInto(next);
        if (variables.isPresent()) {
            copyNvram(next.nvram().orElseThrow(), variables.get());
        }
        if (next.tpmVersion().isPresent() && next.tpmVolume().isEmpty()) {
            // The service fills it.
            next.setTpmVolume(note(createVolume(
                    new Demand(freeName("tpm"), 0, FirmwareVolumes.TPM_VOLUME_BYTES, replicas, driveClass), _ -> {})));
        }
        if (vhostUser) {
            next.useVhostUser();
        }
        if (virsh.live().isActive() != live.isActive()) {
            throw new IOException("it was started or stopped meanwhile; run the command again");
        }
        return next.text();
    }

    /// Rejects disks that do not fit into the pools together, before the first one is copied.
    private void planSpace(List<DomainDisk> attached) throws IOException, InterruptedException {
        for (DomainDisk disk : attached) {
            String info = virsh.run("domblkinfo", disk.target());
            long bytes = Virsh.number(info, "Capacity");
            long data = disk.discards() ? Math.min(bytes, Virsh.number(info, "Allocation")) : bytes;
            space.add(new Demand(freeName(disk.target()), data, bytes, replicas, driveClass));
        }
        for (Map.Entry<String, OpenImage> image : images.entrySet()) {
            Gate source = image.getValue().connect(true);
            space.add(
                    freeName(image.getKey()),
                    source,
                    Math.ceilDiv(source.size(), SECTOR_BYTES) * SECTOR_BYTES,
                    replicas,
                    driveClass);
        }
        try {
            var _ = space.check(client, false, progress);
        } catch (QmpException e) {
            if (attached.isEmpty()) {
                throw e;
            }
            String remedy = "The disks of a running domain may count with their free space; shut it down to avoid that";
            throw new IOException(e.getMessage() + ". " + remedy, e);
        }
    }

    private Demand planned(String target) {
        return space.demand(Objects.requireNonNull(names.get(target)));
    }

    private static void check(DomainXml next, List<DomainDisk> attached, boolean vhostUser) throws IOException {
        for (DomainDisk disk : attached) {
            if (disk.hasMirror()) {
                throw new IOException("its disk %s has a block job; wait for its end".formatted(disk.target()));
            }
            if (next.disk(disk.target())
                    .filter(it -> !it.source().equals(disk.source()))
                    .isPresent()) {
                throw new IOException("its disk %s has another source from its next start; stop it, and start it first"
                        .formatted(disk.target()));
            }
        }
        List<DomainDisk> disks = new ArrayList<>(attached);
        disks.addAll(next.writableDisks());
        for (DomainDisk disk : disks) {
            Optional<String> obstacle = disk.importObstacle()
                    .filter(_ -> disk.volume().isEmpty())
                    .or(() -> disk.vhostUserObstacle().filter(_ -> vhostUser));
            if (obstacle.isPresent()) {
                throw new IOException(
                        "its disk %s cannot be moved, because %s".formatted(disk.target(), obstacle.get()));
            }
        }
        if (next.writableDisks().isEmpty()) {
            throw new IOException("it has no writable disk, so it cannot be fenced; attach one");
        }
    }

    /// Returns the file that has the UEFI variables, or their template; empty if there are none outside the cluster.
    private static Optional<Path> nvramFile(DomainXml next, boolean active) throws IOException {
        DomainDisk nvram = next.nvram().filter(it -> it.volume().isEmpty()).orElse(null);
        if (nvram == null) {
            return Optional.empty();
        }
        Path file = Path.of(Files.exists(Path.of(nvram.path())) ? nvram.path() : nvram.template());
        if (!Files.isRegularFile(file) || !nvram.format().equals("raw")) {
            throw new IOException("its <nvram> is not a raw file; convert it with `qemu-img convert` and `virsh edit`");
        }
        if (active && Files.size(file) > FirmwareVolumes.NVRAM_FILE_BYTES_MAX) {
            throw new IOException("its UEFI variables are too large to be copied while it runs; shut it down first");
        }
        return Optional.of(file);
    }

    private void copyNvram(DomainDisk nvram, Path file) throws IOException, InterruptedException {
        // A running QEMU has the file locked.
        Path copy = Files.createTempFile("lockstep-nvram", "");
        try {
            Files.write(copy, Files.readAllBytes(file));
            try (OpenImage image = ImportSource.open(copy.toString(), "raw")) {
                nvram.moveTo(create(
                        "nvram",
                        image.connect(true),
                        new Demand(freeName("nvram"), Files.size(copy), Files.size(copy), replicas, driveClass)));
            }
        } finally {
            Files.delete(copy);
        }
    }

    private String create(String target, Gate source, Demand volume) throws IOException, InterruptedException {
        progress.accept("copying %s to the volume %s".formatted(target, volume.name()));
        Consumer<String> lines = line -> progress.accept(target + ": " + line);
        return note(createVolume(volume, export -> ImageCopy.run(source, target, export, lines)));
    }

    /// Creates a volume that schedules skip until it belongs to the guest.
    private VolumeStatus createVolume(Demand volume, VolumeClient.Importer content)
            throws IOException, InterruptedException {
        return client.create(volume, null, export -> {
            client.deferSchedules(List.of(volume.name()), true);
            content.write(export);
        });
    }

    /// Copies a disk of the instance with a block job, and switches the instance and the definition to the volume.
    private void copyAttached(DomainDisk disk) throws IOException, InterruptedException {
        String target = disk.target();
        VolumeStatus created = createVolume(planned(target), _ -> {});
        String volume = note(created);
        progress.accept("copying %s to the volume %s".formatted(target, volume));
        if (!disk.discards()) {
            progress.accept(("warning: %s lacks discard='unmap', so QEMU also writes its free space. Run fstrim in the"
                            + " guest after its next start")
                    .formatted(target));
        }
        new BlockCopy(virsh, progress).run(disk, volume);
        unused.remove(volume + ":" + created.id());
        storeUnused();
        originals.add(disk.path().isEmpty() ? "the source of " + target : disk.path());
    }

    private String freeName(String target) throws IOException, InterruptedException {
        Set<String> taken =
                client.status().volumes().stream().map(VolumeStatus::name).collect(Collectors.toSet());
        String name = prefix + "-" + target;
        for (int number = 2; taken.contains(name); number++) {
            name = "%s-%s-%d".formatted(prefix, target, number);
        }
        names.put(target, name);
        return name;
    }

    /// Lists a new volume as unused, and returns its name.
    private String note(VolumeStatus volume) throws IOException, InterruptedException {
        unused.add(volume.name() + ":" + volume.id());
        storeUnused();
        return volume.name();
    }

    private void storeUnused() throws IOException, InterruptedException {
        String list = "<import uuid='%s' volumes='%s'/>".formatted(virsh.uuid(), String.join(" ", unused));
        String _ = unused.isEmpty()
                ? virsh.run("metadata", DomainXml.IMPORT_NAMESPACE, "--config", "--remove")
                : virsh.run(
                        "metadata",
                        DomainXml.IMPORT_NAMESPACE,
                        "--config",
                        "--key",
                        DomainXml.IMPORT_PREFIX,
                        "--set",
                        list);
    }

    /// Ends the block jobs of an import that did not complete, and deletes its volumes that are not in use.
    private void removeUnused() throws IOException, InterruptedException {
        List<String> listed = virsh.next().takeImportVolumes();
        if (listed.isEmpty()) {
            return;
        }
        for (VolumeStatus volume : client.status().volumes()) {
            String name = volume.name();
            if (listed.contains(name + ":" + volume.id()) && volume.guest() == null) {
                for (DomainDisk disk : virsh.live().writableDisks()) {
                    if (disk.mirrorVolume().equals(Optional.of(name))) {
                        String _ = virsh.run("blockjob", disk.target(), "--abort");
                    }
                }
                if (!virsh.live().mentions(name) && !virsh.next().mentions(name)) {
                    delete(name);
                }
            }
        }
        unused.clear();
        storeUnused();
    }

    private void delete(String volume) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(DELETE_TIMEOUT);
        while (client.volume(volume).clients() > 0 && !deadline.hasPassed()) {
            Time.sleep(POLL_INTERVAL);
        }
        // A schedule may have taken snapshots of a half-filled volume.
        client.delete(
                volume,
                Stream.of(client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(volume, false)))
                        .noneMatch(it -> it.owner() == Snapshot.Owner.USER));
        progress.accept("deleted the unused volume " + volume);
    }
}
