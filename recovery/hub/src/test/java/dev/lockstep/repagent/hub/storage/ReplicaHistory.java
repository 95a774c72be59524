package dev.lockstep.repagent.hub.storage;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.JournalEntry;
import dev.lockstep.block.journal.PointInTimeView;
import dev.lockstep.block.journal.RecordedDirectory;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.SegmentDirectory;
import dev.lockstep.block.journal.StartPoint;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import java.util.function.UnaryOperator;

/// Runs random operations on a replica and checks its crash states. Each recovery point must contain exactly the
/// writes up to its sequence number, and resending the unconfirmed writes must restore the newest state.
public final class ReplicaHistory {
    private static final int VOLUMES = 2;
    private static final int SIZE = 9 * SavedRun.CLUSTER_BYTES + 512;
    private static final int SECTOR = 512;

    private final Random random;
    private final RecordedDirectory directory;
    private final Replica replica;

    /// The disks after each sequence number, starting at 0.
    private final List<byte[][]> states = new ArrayList<>();

    /// All changes, by sequence number.
    private final List<VolumeChange> changes = new ArrayList<>();

    /// The confirmed sequence number at each instant.
    private final TreeMap<Long, Long> confirmed = new TreeMap<>();

    /// The newest recovery point that is certainly durable from each instant on.
    private final TreeMap<Long, Long> reached = new TreeMap<>();

    ReplicaHistory(Random random, UnaryOperator<BlockDevice> journalFault) throws IOException {
        this.random = random;
        byte[][] empty = new byte[VOLUMES][SIZE];
        this.directory = new RecordedDirectory(List.of(empty[0], empty[1], new byte[0], new byte[0]), journalFault);
        this.replica = open(directory);
        states.add(empty);
        changes.add(new VolumeChange(0, 0, 0, JournalEntry.NOTHING));
        confirmed.put(0L, 0L);
        reached.put(0L, 0L);
    }

    private static Replica open(SegmentDirectory directory) throws IOException {
        List<ReplicaImage> images = new ArrayList<>();
        for (int volume = 0; volume < VOLUMES; volume++) {
            images.add(image(directory.open("image-" + volume), directory.open("image-" + (VOLUMES + volume))));
        }
        Replica replica = new Replica(Journal.open(directory), images, _ -> {});
        replica.markRecentWritesUnchecked();
        return replica;
    }

    public static ReplicaImage image(BlockDevice data, BlockDevice checksums) throws BlockException {
        return new ReplicaImage("V1.raw", HostFile.ofData(new Gate(data)), HostFile.ofData(new Gate(checksums)));
    }

    void live(int steps) throws IOException {
        for (int step = 0; step < steps; step++) {
            switch (random.nextInt(8)) {
                case 0, 1, 2 -> reach();
                case 3 -> merge();
                case 4 -> forget();
                default -> write();
            }
        }
    }

    private void write() throws IOException {
        List<VolumeChange> batch = new ArrayList<>();
        for (int count = 1 + random.nextInt(4); count > 0; count--) {
            VolumeChange change = change();
            byte[][] next = {states.getLast()[0].clone(), states.getLast()[1].clone()};
            byte[] data = new byte[(int) change.length()];
            if (change.data().hasRemaining()) {
                change.data().duplicate().get(data);
            }
            System.arraycopy(data, 0, next[change.volume()], (int) change.offset(), data.length);
            states.add(next);
            changes.add(change);
            batch.add(change);
        }
        long sequence = states.size() - 1L;
        long before = directory.tick();
        replica.apply(batch, sequence);
        reached.put(before, newestPoint(reached.lastEntry().getValue()));
        confirmed.put(directory.tick(), sequence);
        reached.put(directory.tick(), newestPoint(Long.MAX_VALUE));
    }

    private VolumeChange change() {
        int first = random.nextInt(SIZE / SECTOR);
        int count = 1 + random.nextInt(Math.min(20, SIZE / SECTOR - first));
        byte[] data = new byte[random.nextInt(5) == 0 ? 0 : count * SECTOR];
        random.nextBytes(data);
        return new VolumeChange(
                random.nextInt(VOLUMES), (long) first * SECTOR, (long) count * SECTOR, ByteBuffer.wrap(data));
    }

    private void reach() throws IOException {
        long sequence = states.size() - 1L;
        boolean quiesced = random.nextBoolean();
        StartPoint point = new StartPoint(sequence, Instant.ofEpochSecond(sequence), quiesced, named(sequence));
        long before = directory.tick();
        replica.reach(point);
        reached.put(before, newestPoint(reached.lastEntry().getValue()));
        reached.put(directory.tick(), newestPoint(Long.MAX_VALUE));
    }

    private String named(long sequence) {
        return random.nextInt(4) == 0 ? "moment-" + sequence : "";
    }

    private void merge() throws IOException {
        List<Segment> all = replica.journal().segments();
        if (all.isEmpty()) {
            return;
        }
        int from = random.nextInt(all.size());
        int to = from + random.nextInt(all.size() - from);
        long before = directory.tick();
        if (to - from > 1) {
            try {
                replica.journal().merge(all.subList(from, to));
            } catch (BlockException _) {
                // No space; nothing has changed.
            }
        }
        reached.put(before, newestPoint(reached.lastEntry().getValue()));
    }

    /// Returns the sequence number of the newest recovery point up to `most`, or 0.
    private long newestPoint(long most) {
        return replica.journal().segments().stream()
                .map(Segment::start)
                .filter(start -> start != null && start.sequence() <= most)
                .mapToLong(StartPoint::sequence)
                .max()
                .orElse(0);
    }

    private void forget() throws IOException {
        long before = directory.tick();
        long _ = replica.journal().dropOldest();
        reached.put(before, newestPoint(reached.lastEntry().getValue()));
    }

    /// Checks the current state and the crash states.
    void verify(int most) throws Exception {
        check(replica);
        CrashStates crashes = directory.crashes();
        long _ = crashes.verifyEach(random, most, this::verify);
    }

    private void verify(CrashStates.State crash) throws Exception {
        Replica after = open(RecordedDirectory.after(directory, crash, random));
        long known = after.journal().confirmed();
        assertTrue(
                known >= confirmed.floorEntry(crash.instant()).getValue(),
                () -> "only %d is confirmed at %d".formatted(known, crash.instant()));
        long point = reached.floorEntry(crash.instant()).getValue();
        assertTrue(
                point == 0
                        || after.journal().segments().stream()
                                .map(Segment::start)
                                .anyMatch(start -> start != null && start.sequence() >= point),
                () -> "recovery point %d is lost at %d".formatted(point, crash.instant()));
        check(after);
        // The agent resends the unconfirmed writes.
        after.apply(changes.subList((int) known + 1, changes.size()), changes.size() - 1);
        check(after);
        for (ReplicaImage image : after.images()) {
            image.verify(_ -> {}, () -> false);
        }
        assertEquals(List.of(), after.damage(), "a crash must not look like damage");
        assertNewest(after, "from %d on, crashed at %s".formatted(known, crash));
    }

    /// Checks that each recovery point contains exactly the writes up to its sequence number.
    private void check(Replica of) throws IOException {
        for (Segment segment : of.journal().segments()) {
            StartPoint start = segment.start();
            if (start == null) {
                continue;
            }
            for (int volume = 0; volume < VOLUMES; volume++) {
                try (PointInTimeView past =
                        of.view("past", volume, of.images().get(volume).size(), segment)) {
                    int at = random.nextInt(SIZE);
                    ByteBuffer found = ByteBuffer.allocate(SIZE);
                    past.read(at, found.limit(SIZE).position(at));
                    past.read(0, found.limit(at).position(0));
                    assertArrayEquals(
                            states.get((int) start.sequence())[volume],
                            found.array(),
                            "volume %d at recovery point %s".formatted(volume, start));
                }
            }
        }
    }

    private void assertNewest(Replica of, String how) throws IOException {
        Map<Integer, byte[]> found = new HashMap<>();
        for (int volume = 0; volume < VOLUMES; volume++) {
            ByteBuffer contents = ByteBuffer.allocate(SIZE);
            of.images().get(volume).read(0, contents);
            found.put(volume, contents.array());
            assertArrayEquals(states.getLast()[volume], found.get(volume), how);
        }
    }
}
