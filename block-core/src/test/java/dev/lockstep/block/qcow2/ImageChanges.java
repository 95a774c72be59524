package dev.lockstep.block.qcow2;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static java.util.stream.Collectors.toMap;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.crash.GuestHistory;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;

/// Applies whole-image operations in a crash test, and checks the states that a crash may leave. Each
/// operation runs with no other request in flight and is durable when it returns.
///
/// The guest's history covers the maximum disk size. In it, the range beyond the end of the disk reads as zeroes.
final class ImageChanges {
    /// The types of whole-image operation.
    enum Kind {
        SNAPSHOTS,
        RESIZES,
        HEADERS,
        EMPTYING
    }

    private static final long NEVER = Long.MAX_VALUE;
    private static final int SNAPSHOTS_MAX = 4;

    private record Length(long began, long ended, int bytes) {}

    /// A snapshot, with the time intervals in which it was created and deleted.
    @SuppressWarnings("ArrayRecordComponent") // Snapshots are not compared.
    private record Snapshot(String name, byte[] contents, long began, long ended, long deleteBegan, long deleteEnded) {
        /// Whether the snapshot must exist after a crash at the given instant.
        boolean mustExistAt(long instant) {
            return ended <= instant && (deleteBegan == NEVER || deleteBegan > instant);
        }

        /// Whether the snapshot may exist after a crash at the given instant.
        boolean mayExistAt(long instant) {
            return began <= instant && (deleteEnded == NEVER || deleteEnded > instant);
        }
    }

    private final Set<Kind> kinds;
    private final ImageSpec spec;
    private final int maxSize;
    private final HeaderChanges headers;
    private final List<Length> lengths = new ArrayList<>();
    private final List<Snapshot> snapshots = new ArrayList<>();

    /// @param maxSize the maximum disk size in bytes
    ImageChanges(Set<Kind> kinds, ImageSpec spec, int maxSize) {
        this.kinds = kinds;
        this.spec = spec;
        this.maxSize = maxSize;
        headers = new HeaderChanges(spec);
        lengths.add(new Length(0, 0, spec.size()));
    }

    /// Occasionally applies a random operation.
    ///
    /// @return whether an operation was applied
    boolean step(Random random, Qcow2Device device, GuestHistory guest, RecordingDevice clock) throws BlockException {
        if (kinds.contains(Kind.RESIZES) && random.nextInt(6) == 0) {
            return resize(random, device, guest, clock);
        }
        if (kinds.contains(Kind.HEADERS) && random.nextInt(3) == 0) {
            headers.step(random, device, clock);
            return true;
        }
        if (kinds.contains(Kind.EMPTYING) && random.nextInt(4) == 0) {
            long began = clock.tick();
            device.makeEmpty();
            guest.changed(began, clock.tick(), 0, spec.contents(), true);
            return true;
        }
        if (!kinds.contains(Kind.SNAPSHOTS) || random.nextInt(5) > 0) {
            return false;
        }
        boolean _ = isPossible(() -> stepSnapshots(random, device, guest, clock));
        return true;
    }

    private interface Work {
        void run() throws BlockException;
    }

    /// Runs the operation and returns false if it overflows a narrow refcount. The image is then unchanged.
    private static boolean isPossible(Work work) {
        try {
            work.run();
            return true;
        } catch (BlockException e) {
            assertEquals(BlockException.Kind.NO_SPACE, e.kind(), e::getMessage);
            return false;
        }
    }

    private void stepSnapshots(Random random, Qcow2Device device, GuestHistory guest, RecordingDevice clock)
            throws BlockException {
        List<Snapshot> present = present();
        if (present.isEmpty() || (present.size() < SNAPSHOTS_MAX && random.nextBoolean())) {
            create(device, guest, clock);
        } else if (random.nextBoolean()) {
            apply(present.get(random.nextInt(present.size())), device, guest, clock);
        } else {
            delete(present.get(random.nextInt(present.size())), device, clock);
        }
    }

    private List<Snapshot> present() {
        return snapshots.stream().filter(each -> each.deleteBegan == NEVER).toList();
    }

    private void create(Qcow2Device device, GuestHistory guest, RecordingDevice clock) throws BlockException {
        long began = clock.tick();
        String name = "s" + snapshots.size();
        SnapshotEntry _ = device.createSnapshot(name, Instant.EPOCH);
        byte[] contents = guest.bytes(0, (int) device.size());
        snapshots.add(new Snapshot(name, contents, began, clock.tick(), NEVER, NEVER));
    }

    private void apply(Snapshot snapshot, Qcow2Device device, GuestHistory guest, RecordingDevice clock)
            throws BlockException {
        long began = clock.tick();
        SnapshotEntry _ = device.applySnapshot(snapshot.name);
        long ended = clock.tick();
        guest.changed(began, ended, 0, Arrays.copyOf(snapshot.contents, maxSize), true);
        lengths.add(new Length(began, ended, snapshot.contents.length));
    }

    private void delete(Snapshot snapshot, Qcow2Device device, RecordingDevice clock) throws BlockException {
        long began = clock.tick();
        SnapshotEntry _ = device.deleteSnapshot(snapshot.name);
        snapshots.set(
                snapshots.indexOf(snapshot),
                new Snapshot(snapshot.name, snapshot.contents, snapshot.began, snapshot.ended, began, clock.tick()));
    }

    /// Resizes the disk. During a shrink, the range being removed may show the backing file's contents.
    private boolean resize(Random random, Qcow2Device device, GuestHistory guest, RecordingDevice clock)
            throws BlockException {
        if (spec.old() && !present().isEmpty()) {
            return false;
        }
        int length = random.nextInt(1, maxSize / SECTOR_BYTES) * SECTOR_BYTES;
        int lost = Math.max(0, (int) device.size() - length);
        long began = clock.tick();
        device.resize(length);
        long ended = clock.tick();
        if (lost > 0) {
            byte[] below = spec.contents(length, lost);
            guest.changed(began, ended, length, below, false);
            guest.changed(began, ended, length, new byte[lost], true);
        }
        lengths.add(new Length(began, ended, length));
        return true;
    }

    /// Returns the smallest size that the disk has had.
    int shortest() {
        return lengths.stream().mapToInt(Length::bytes).min().orElseThrow();
    }

    /// Asserts that the image's header is valid for a crash at the given instant.
    void checkHeader(long instant, Gate file) throws BlockException {
        headers.check(instant, file);
    }

    /// Asserts that the disk size is valid for a crash at the given instant.
    void checkLength(long instant, long found) {
        Length durable = lengths.getFirst();
        List<Integer> possible = new ArrayList<>();
        for (Length length : lengths) {
            if (length.ended <= instant) {
                durable = length;
                possible.clear();
            } else if (length.began <= instant) {
                possible.add(length.bytes);
            }
        }
        possible.add(durable.bytes);
        assertTrue(possible.contains((int) found), () -> found + " bytes, not " + possible);
    }

    /// Asserts that the set of snapshots is valid for a crash at the given instant, and that applying a
    /// snapshot restores its contents. Snapshots that predate the history are ignored.
    void checkSnapshots(long instant, Qcow2Device device) throws BlockException {
        Map<String, Snapshot> known = snapshots.stream().collect(toMap(Snapshot::name, snapshot -> snapshot));
        List<String> found =
                device.snapshots().stream().map(SnapshotEntry::name).toList();
        for (Snapshot snapshot : snapshots) {
            boolean there = found.contains(snapshot.name);
            assertTrue(
                    there ? snapshot.mayExistAt(instant) : !snapshot.mustExistAt(instant),
                    () -> snapshot.name + " among " + found);
        }
        for (String name : found) {
            Snapshot snapshot = known.get(name);
            if (snapshot != null && isPossible(() -> device.applySnapshot(name))) {
                Gate gate = new Gate(device);
                assertEquals(snapshot.contents.length, gate.size(), name);
                byte[] now = DiskModel.read(gate, 0, (int) gate.size());
                assertArrayEquals(snapshot.contents, now, name);
            }
        }
    }
}
