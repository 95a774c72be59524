package dev.lockstep.cluster.simulation.node;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.colo.store.Slot;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.qmp.VolumeSelector;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.TreeMap;
import java.util.stream.Stream;

/// What a replica's directory holds: the image, the snapshots, the write-intent bitmap and the state file.
///
/// Only the state file is really written, because the cluster reads it. It also shows whether the directory still
/// exists: the cluster creates a new one without it.
final class StoredReplica {
    /// A mark is cleared by this sweep after the block's last write.
    private static final int SWEEPS_TO_CLEAR = 3;

    /// A boundary in the journal.
    static final class Entry {
        final Nonce id;
        final long size;

        /// When it was cut, which orders the boundaries.
        final long cutNanos;

        /// Its content of every block that has been written since.
        final NavigableMap<Long, byte[]> saved = new TreeMap<>();

        /// Whether it is a committed snapshot, and neither an anchor nor only cut.
        boolean durable;

        Entry(Nonce id, long size, long cutNanos) {
            this.id = id;
            this.size = size;
            this.cutNanos = cutNanos;
        }
    }

    final String machine;
    final VolumeSelector volume;
    final Path stateFile;
    final Image image;

    /// The boundaries, oldest first.
    final List<Entry> journal = new ArrayList<>();

    long size;
    long modifiedMillis;

    private final Path imageFile;
    private final Nonce nodeId;
    private Optional<Action.Store> stored = Optional.empty();
    private long storedMillis;

    /// The marked blocks, by the number of sweeps since their last write.
    private final List<BitSet> marks = new ArrayList<>();

    StoredReplica(NodeFabric fabric, String machine, VolumeSelector volume, Nodes.Setup setup) throws IOException {
        this(fabric, machine, volume, setup.image(), setup.state(), fabric.nonce());
    }

    private StoredReplica(
            NodeFabric fabric, String machine, VolumeSelector volume, Path imageFile, Path stateFile, Nonce nodeId)
            throws IOException {
        this.machine = machine;
        this.volume = volume;
        this.stateFile = stateFile;
        this.imageFile = imageFile;
        this.nodeId = nodeId;
        image = new Image(
                fabric, machine, stateFile.resolve("../..").normalize().toString());
        size = Files.size(imageFile);
        Stream.generate(BitSet::new).limit(SWEEPS_TO_CLEAR).forEach(marks::add);
        Files.writeString(stateFile, "");
    }

    /// Copies this stopped replica to the empty directory of an image.
    StoredReplica copyTo(NodeFabric fabric, Path newImage) throws IOException {
        try (Stream<Path> files = Files.list(stateFile.resolveSibling(""))) {
            for (Path file : files.toList()) {
                Files.copy(file, file.equals(imageFile) ? newImage : newImage.resolveSibling(file.getFileName()));
            }
        }
        StoredReplica copy = new StoredReplica(
                fabric, machine, volume, newImage, newImage.resolveSibling(stateFile.getFileName()), nodeId);
        copy.image.copyFrom(image);
        for (Entry entry : journal) {
            Entry same = new Entry(entry.id, entry.size, entry.cutNanos);
            same.saved.putAll(entry.saved);
            same.durable = entry.durable;
            copy.journal.add(same);
        }
        marks.forEach(copy.marks.getFirst()::or);
        copy.modifiedMillis = modifiedMillis;
        copy.stored = stored;
        copy.storedMillis = storedMillis;
        return copy;
    }

    boolean exists() {
        return Files.exists(stateFile);
    }

    NodeFabric.Copy describe() {
        return new NodeFabric.Copy(
                machine,
                stored.filter(it ->
                                it.disk() != DiskIdentity.CHANGED && it.record().standing() != Standing.INCONSISTENT)
                        .isPresent(),
                journal.stream()
                        .filter(it -> it.durable)
                        .map(it -> it.id.toString())
                        .toList());
    }

    /// Returns what a starting node finds.
    StoredState read() {
        journal.removeIf(it -> !it.durable);
        return new StoredState(
                stored.map(Action.Store::record),
                stored.map(Action.Store::disk)
                        .filter(DiskIdentity.CHANGED::equals)
                        .orElse(DiskIdentity.SAME),
                lastSynced(),
                markedBytes(),
                stored.flatMap(Action.Store::owner),
                stored.flatMap(Action.Store::enrolment),
                stored.map(Action.Store::stamp).orElse(0L),
                modifiedMillis,
                storedMillis,
                Optional.of(nodeId),
                stored.map(Action.Store::leaseNanos).orElse(0L),
                false,
                DiskContent.OWN);
    }

    void store(Action.Store next) throws IOException {
        if (lastSynced().isEmpty()) {
            mark(0, size);
        }
        stored = Optional.of(next);
        storedMillis = Time.now().toEpochMilli();
        // A running node keeps its files open, and does not notice that they were deleted.
        if (exists()) {
            Slot slot = new Slot(
                    1,
                    next.record(),
                    next.owner(),
                    next.enrolment(),
                    next.stamp(),
                    Optional.of(nodeId),
                    Optional.empty(),
                    0,
                    0,
                    0,
                    Map.of(),
                    List.of(),
                    "");
            Files.write(
                    StateFile.slot(stateFile, 0), slot.padded(), StandardOpenOption.CREATE, StandardOpenOption.WRITE);
        }
    }

    void grow(long bytes) throws IOException {
        image.requireWorking();
        size = Math.max(size, bytes);
        if (Files.exists(imageFile)) {
            try (RandomAccessFile file = new RandomAccessFile(imageFile.toFile(), "rw")) {
                file.setLength(size);
            }
        }
    }

    private Optional<Nonce> lastSynced() {
        return stored.flatMap(Action.Store::lastSynced);
    }

    void mark(long offset, long length) {
        marks.getFirst()
                .set((int) (offset / Image.BLOCK_BYTES), (int) Math.ceilDiv(offset + length, Image.BLOCK_BYTES));
    }

    void sweepMarks() {
        marks.removeLast();
        marks.addFirst(new BitSet());
    }

    /// Returns the marked blocks with their baseline; empty if there is none.
    Optional<Diverged> diverged() {
        BitSet all = new BitSet();
        marks.forEach(all::or);
        return lastSynced().map(baseline -> new Diverged(baseline, all));
    }

    long markedBytes() {
        return diverged()
                .map(it -> (long) it.regions().cardinality() * Image.BLOCK_BYTES)
                .orElse(0L);
    }

    Optional<Entry> find(Nonce id) {
        return journal.stream().filter(it -> it.id.equals(id)).findFirst();
    }
}
