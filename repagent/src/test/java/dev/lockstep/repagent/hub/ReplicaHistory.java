package dev.lockstep.repagent.hub;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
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

/// A random life of a replica, and what must be found of it at any moment: each moment of the
/// journal is exactly the writes up to its number, and with what was not confirmed sent again the
/// images are the newest state.
final class ReplicaHistory {
    private static final int VOLUMES = 2;
    private static final int SIZE = 9 * SavedRun.CLUSTER_BYTES + 512;
    private static final int SECTOR = 512;

    private final Random random;
    private final RecordedFolder folder;
    private final Replica replica;

    /// The disks after each number, of which the first is 0.
    private final List<byte[][]> states = new ArrayList<>();

    /// All changes, by their number.
    private final List<VolumeChange> changes = new ArrayList<>();

    /// Which number was confirmed at which instant.
    private final TreeMap<Long, Long> confirmed = new TreeMap<>();

    /// The newest moment that is surely durable from an instant on.
    private final TreeMap<Long, Long> reached = new TreeMap<>();

    ReplicaHistory(Random random, UnaryOperator<BlockDevice> journalFault) throws IOException {
        this.random = random;
        byte[][] empty = new byte[VOLUMES][SIZE];
        this.folder = new RecordedFolder(List.of(empty[0], empty[1], new byte[0], new byte[0]), journalFault);
        this.replica = open(folder);
        states.add(empty);
        changes.add(new VolumeChange(0, 0, 0, JournalEntry.NOTHING));
        confirmed.put(0L, 0L);
        reached.put(0L, 0L);
    }

    private static Replica open(Folder folder) throws IOException {
        List<ReplicaImage> images = new ArrayList<>();
        for (int volume = 0; volume < VOLUMES; volume++) {
            images.add(image(folder.open("image-" + volume), folder.open("image-" + (VOLUMES + volume))));
        }
        Replica replica = new Replica(Journal.open(folder), images, _ -> {});
        replica.markRecentWritesUnchecked();
        return replica;
    }

    static ReplicaImage image(BlockDevice data, BlockDevice checksums) throws BlockException {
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
        long before = folder.tick();
        replica.apply(batch, sequence);
        reached.put(before, newestMoment(reached.lastEntry().getValue()));
        confirmed.put(folder.tick(), sequence);
        reached.put(folder.tick(), newestMoment(Long.MAX_VALUE));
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
        RecoveryPoint moment = new RecoveryPoint(sequence, Instant.ofEpochSecond(sequence), quiesced, named(sequence));
        long before = folder.tick();
        replica.reach(moment);
        reached.put(before, newestMoment(reached.lastEntry().getValue()));
        reached.put(folder.tick(), newestMoment(Long.MAX_VALUE));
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
        long before = folder.tick();
        if (to - from > 1) {
            try {
                replica.journal().merge(all.subList(from, to));
            } catch (BlockException _) {
                // There is no room, and everything is as it was.
            }
        }
        reached.put(before, newestMoment(reached.lastEntry().getValue()));
    }

    /// The newest one that the replica has, of those up to a number; 0 if there is none.
    private long newestMoment(long most) {
        return replica.journal().segments().stream()
                .map(Segment::start)
                .filter(start -> start != null && start.sequence() <= most)
                .mapToLong(RecoveryPoint::sequence)
                .max()
                .orElse(0);
    }

    private void forget() throws IOException {
        long before = folder.tick();
        try {
            long _ = replica.journal().dropOldest();
        } catch (BlockException _) {
            // There is no room, and everything is as it was.
        }
        reached.put(before, newestMoment(reached.lastEntry().getValue()));
    }

    /// Checks what is there now, and what each crash would have left.
    void judge(int most) throws Exception {
        check(replica);
        CrashStates crashes = folder.crashes();
        long _ = crashes.judgeEach(random, most, this::judge);
    }

    private void judge(CrashStates.State crash) throws Exception {
        Replica after = open(RecordedFolder.after(folder, crash, random));
        long known = after.journal().confirmed();
        assertTrue(
                known >= confirmed.floorEntry(crash.instant()).getValue(),
                () -> "only %d is confirmed at %d".formatted(known, crash.instant()));
        long moment = reached.floorEntry(crash.instant()).getValue();
        assertTrue(
                moment == 0
                        || after.journal().segments().stream()
                                .map(Segment::start)
                                .anyMatch(start -> start != null && start.sequence() >= moment),
                () -> "moment %d is lost at %d".formatted(moment, crash.instant()));
        check(after);
        // The agent sends again what was not confirmed.
        after.apply(changes.subList((int) known + 1, changes.size()), changes.size() - 1);
        check(after);
        for (ReplicaImage image : after.images()) {
            image.verify(_ -> {}, () -> false);
        }
        assertEquals(List.of(), after.damage(), "a crash must not look like damage");
        assertNewest(after, "from %d on, crashed at %s".formatted(known, crash));
    }

    /// Each moment is exactly the writes up to its number.
    private void check(Replica of) throws IOException {
        for (Segment segment : of.journal().segments()) {
            RecoveryPoint start = segment.start();
            if (start == null) {
                continue;
            }
            for (int volume = 0; volume < VOLUMES; volume++) {
                try (PastDisk past = of.view("past", volume, segment, false)) {
                    int at = random.nextInt(SIZE);
                    ByteBuffer found = ByteBuffer.allocate(SIZE);
                    past.read(at, found.limit(SIZE).position(at));
                    past.read(0, found.limit(at).position(0));
                    assertArrayEquals(
                            states.get((int) start.sequence())[volume],
                            found.array(),
                            "volume %d at moment %s".formatted(volume, start));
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
