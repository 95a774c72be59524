package dev.lockstep.cluster.volume;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.ThinMark;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostPool;
import dev.lockstep.cluster.volume.VolumeCalls.Disk;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.store.DiskMarks;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import dev.lockstep.runtime.Task;
import java.io.EOFException;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.SequencedMap;
import java.util.TreeMap;
import java.util.stream.Stream;

/// Examines the disks of a stopped pair, and decides which one the new volume starts from.
final class Adoption {
    private static final Duration TIMEOUT = Duration.ofSeconds(30);
    private static final int QCOW2_MAGIC = 0x514649fb;

    /// What a host has found out about its disk.
    ///
    /// @param generations its generation, followed by the earlier ones
    record Finding(VolumeRecord.Image image, long sizeBytes, boolean primary, List<String> generations) {}

    /// The result of the examination.
    ///
    /// @param images by host, beginning with the pair's primary
    record Plan(long sizeBytes, SequencedMap<String, VolumeRecord.Image> images) {}

    static final Call<Disk, Finding> EXAMINE = Call.internal(
                    "x-host-examine", "Examines a pair's disk for `volume-adopt`.", Disk.class, Finding.class)
            .within(TIMEOUT);

    private Adoption() {}

    /// Has each host examine its disk.
    ///
    /// @throws IOException unless one disk has all of the pair's data
    static Plan plan(Peers peers, List<Disk> disks) throws IOException, InterruptedException {
        Map<String, Finding> findings = new TreeMap<>();
        for (Disk disk : disks) {
            if (findings.containsKey(disk.host())) {
                throw new IOException("the host %s is given twice; give one disk for each host".formatted(disk.host()));
            }
            try {
                findings.put(disk.host(), peers.call(disk.host(), EXAMINE, disk));
            } catch (IOException e) {
                throw new IOException("on %s: %s".formatted(Names.quote(disk.host()), e.getMessage()), e);
            }
        }
        Map.Entry<String, Finding> source = findings.entrySet().stream()
                .filter(it -> it.getValue().primary())
                .filter(it -> findings.values().stream()
                        .allMatch(other -> it.getValue()
                                .generations()
                                .contains(other.generations().getFirst())))
                .findFirst()
                .orElseThrow(
                        () -> new IOException("no disk is the primary of a pair with all the others; give the disks"
                                + " of one pair, and run it until it is in sync first"));
        SequencedMap<String, VolumeRecord.Image> images = new LinkedHashMap<>();
        images.put(source.getKey(), source.getValue().image());
        for (Map.Entry<String, Finding> other : findings.entrySet()) {
            if (other.getValue().sizeBytes() != source.getValue().sizeBytes()) {
                throw new IOException("the disks differ in size; run the pair until it is in sync first");
            }
            images.put(other.getKey(), other.getValue().image());
        }
        return new Plan(source.getValue().sizeBytes(), images);
    }

    /// Examines a disk of this host. It fails while the pair or a volume has the disk open.
    static Finding examine(Disk disk) throws IOException, InterruptedException {
        return Task.onDisk(() -> read(disk)).await(TIMEOUT, HostPool.HUNG);
    }

    private static Finding read(Disk disk) throws IOException {
        String format = Objects.requireNonNullElse(disk.format(), disk.path().endsWith(".qcow2") ? "qcow2" : "raw");
        VolumeRecord.Image image = new VolumeRecord.Image(disk.path(), format);
        Path file = Path.of(disk.path());
        if (!Files.isWritable(file)) {
            throw new IOException(
                    "%s does not exist, or the service may not write to it".formatted(Names.quote(disk.path())));
        }
        // The content cannot decide, because a guest can write any header to a raw disk.
        if (disk.format() == null && format.equals("raw") && hasQcow2Header(file)) {
            throw new IOException("%s may be a qcow2 image; pass --format".formatted(file));
        }
        Disks disks = Disks.lone(file, format);
        Path state = disk.state() == null ? disks.defaultState() : Path.of(disk.state());
        if (state == null || !Files.exists(state)) {
            throw new IOException(
                    "%s has no state file of a pair; name it, or use `lockstep volume create --from`".formatted(file));
        }
        DiskMarks marks = DiskMarks.read(disks);
        Content content = readContent(disks);
        if (content.isEncrypted()) {
            throw new IOException(
                    "%s is encrypted; copy it with `lockstep volume create --from`, and pass its --key-file"
                            .formatted(file));
        }
        long sizeBytes = content.sizeBytes();
        try (StateFile stateFile = StateFile.open(state, marks, () -> List.of(sizeBytes))) {
            DurableRecord stored =
                    stateFile.record().orElseThrow(() -> new IOException("%s was never in a pair".formatted(file)));
            boolean complete =
                    stateFile.diskIdentity() != DiskIdentity.CHANGED && stored.standing() != Standing.FAILING_OVER;
            List<String> generations = Stream.concat(
                            Stream.of(stored.identity().generation()), stored.identity().ancestors().stream())
                    .map(Object::toString)
                    .toList();
            return new Finding(image, sizeBytes, complete && stored.role() == Role.PRIMARY, generations);
        }
    }

    private static boolean hasQcow2Header(Path file) throws IOException {
        try (RandomAccessFile image = new RandomAccessFile(file.toFile(), "r")) {
            return image.readInt() == QCOW2_MAGIC;
        } catch (EOFException _) {
            return false;
        }
    }

    private record Content(long sizeBytes, boolean isEncrypted) {}

    private static Content readContent(Disks disks) throws IOException {
        NamedImage.check(disks.all().getFirst().tree(), Use.REPLICATE);
        try (OpenImage image = OpenImage.open(disks.all().getFirst().tree(), Inherited.NOTHING, Drivers.all())) {
            Gate disk = image.connect(true);
            return new Content(disk.size(), ThinMark.isOn(disk));
        } catch (IOException e) {
            throw new IOException("%s; stop the pair first".formatted(e.getMessage()), e);
        }
    }
}
