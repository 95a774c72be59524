package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SnapshotHistory.CLUSTER;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.ResizableFilter;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class SnapshotDeviceTest {
    private static final int SIZE = 64 * CLUSTER + 512;

    @TempDir(factory = MemoryTempDir.class)
    Path temp;

    private Path directory;
    private FileDevice image;
    private SnapshotHistory history;
    private volatile boolean isFull;
    private volatile long badSector = -1;

    @BeforeEach
    void open() throws IOException {
        directory = temp.resolve("snapshots");
        image = FileDevice.create(FileOptions.of(temp.resolve("disk.raw")), SIZE);
        SpaceGuard space = _ -> {
            if (isFull) {
                throw new BlockException(Kind.NO_SPACE, "full");
            }
        };
        BlockDevice failing = new FilterDevice(image) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                if (offset <= badSector && badSector < offset + target.remaining()) {
                    throw new BlockException(Kind.IO, "bad sector");
                }
                child.read(offset, target);
            }

            @Override
            public boolean readNow(long offset, ByteBuffer target) throws BlockException {
                return badSector < 0 && child.readNow(offset, target);
            }
        };
        history = new SnapshotHistory(
                new LocalDirectory(directory), failing, space, new Random(Seeds.next("SnapshotDeviceTest")));
    }

    @AfterEach
    void close() throws IOException {
        history.device.close();
        image.close();
    }

    private List<Path> segments() throws IOException {
        try (Stream<Path> files = Files.list(directory)) {
            return files.filter(file -> file.toString().contains("undo-")).toList();
        }
    }

    private long journalBytes() {
        return history.device.list().stream().mapToLong(Snapshot::bytes).sum();
    }

    @Test
    void a_deletion_is_reclaiming_until_its_merge_has_freed_the_space() throws Exception {
        List<Runnable> merges = new ArrayList<>();
        history.device.close();
        history.device = new SnapshotDevice(
                new LocalDirectory(directory), 0, image, _ -> {}, () -> {}, SnapshotHistory.SEGMENT_BYTES, merges::add);
        for (String id : List.of("old", "middle", "new")) {
            history.write(0, 8 * CLUSTER);
            history.take(id);
        }
        assertFalse(history.device.isReclaiming());

        history.delete("middle");
        long unmerged = journalBytes();
        assertTrue(history.device.isReclaiming());

        merges.forEach(Runnable::run);
        assertFalse(history.device.isReclaiming());
        assertTrue(journalBytes() <= unmerged - 8 * CLUSTER);
    }

    @Test
    void snapshots_keep_their_contents_through_deletions_growth_and_restarts() throws Exception {
        for (int step = 0; step < Rounds.of(150); step++) {
            switch (history.random.nextInt(10)) {
                case 0, 1 -> history.take("s" + step);
                case 2, 3 -> history.delete(history.expected.size() < 4 ? "unknown" : history.any());
                case 4 -> history.restart();
                case 5 -> image.grow(Math.min(2 * SIZE, image.size() + 512L * history.random.nextInt(20)));
                default -> history.change(4);
            }
            history.check();
        }
        while (!history.expected.isEmpty()) {
            history.delete(history.any());
        }
        assertEquals(List.of(), segments());
        history.restart();
        assertEquals(List.of(), history.device.list());
    }

    @Test
    void a_bad_sector_at_the_end_of_the_journal_costs_the_snapshot_and_not_the_write() throws Exception {
        List<BlockDevice> written = new CopyOnWriteArrayList<>();
        List<BlockDevice> bad = new CopyOnWriteArrayList<>();
        RecordedDirectory files = new RecordedDirectory(List.of(new byte[0]), file -> new ResizableFilter(file) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                if (bad.contains(file)) {
                    throw new BlockException(Kind.IO, "bad sector");
                }
                written.add(file);
                child.write(offset, source, flags);
            }

            @Override
            public boolean writeNow(long offset, ByteBuffer source) {
                return false;
            }
        });
        history.device.close();
        history = new SnapshotHistory(files, image, SpaceGuard.NONE, history.random);
        history.write(0, 2 * CLUSTER);
        history.take("a");
        history.write(0, CLUSTER);
        bad.add(written.getLast());

        history.write(CLUSTER, CLUSTER);

        assertTrue(history.device.list().getFirst().damaged());
    }

    @Test
    void only_a_first_write_leaves_the_fast_path() throws Exception {
        ByteBuffer data = ByteBuffer.allocateDirect(CLUSTER).put(0, (byte) 1);
        assertTrue(history.device.writeNow(0, data.duplicate()));
        assertFalse(Files.exists(directory));
        history.take("a");
        assertFalse(history.device.writeNow(0, data.duplicate()));
        history.write(0, CLUSTER);
        assertTrue(history.device.writeNow(0, data.duplicate()));
        history.restart();
        assertTrue(history.device.writeNow(0, data.duplicate()));
        history.check();
    }

    @Test
    void small_sequential_writes_share_syncs_and_waste_little_space() throws Exception {
        int clusters = 1024;
        image.grow(2L * clusters * CLUSTER);
        history.write(0, (int) image.size());
        history.take("a");
        int slow = 0;
        for (long cluster = 0; cluster < clusters; cluster++) {
            long before = journalBytes();
            history.write(cluster * CLUSTER, CLUSTER);
            slow += journalBytes() > before ? 1 : 0;
        }
        assertTrue(slow < clusters / 3, "syncs: " + slow);
        assertTrue(journalBytes() < 1.05 * clusters * CLUSTER);
        history.check();
    }

    @Test
    void holes_take_no_space_and_one_sync() throws Exception {
        history.take("a");
        long empty = journalBytes();
        history.device.discard(0, SIZE);
        assertEquals(empty, journalBytes());
        history.write(0, CLUSTER);
        assertTrue(history.device.writeNow(9 * CLUSTER, ByteBuffer.allocateDirect(CLUSTER)));
        assertTrue(journalBytes() < 512);
        history.check();
    }

    @Test
    void a_snapshot_that_is_not_durable_ends_with_the_process() throws Exception {
        history.change(20);
        history.take("a");
        assertFalse(history.device.cut("b"));
        history.device.prepare("b");
        history.device.prepare("c");
        history.change(20);
        history.cut("c");
        history.change(20);
        history.check();
        history.restart();
        history.expected.remove("c");
        history.check();
    }

    @Test
    void a_full_pool_fails_first_writes_and_deletion_frees_space() throws Exception {
        for (String id : List.of("a", "b", "c")) {
            history.write(0, SIZE);
            history.take(id);
        }
        history.write(0, SIZE / 2);
        isFull = true;
        byte[] before = SnapshotHistory.read(image);
        assertEquals(
                Kind.NO_SPACE,
                assertThrows(BlockException.class, () -> history.write(0, SIZE)).kind());
        assertThrows(BlockException.class, () -> history.device.discard(0, SIZE));
        assertArrayEquals(before, SnapshotHistory.read(image));
        history.write(0, SIZE / 2);
        history.delete("b");
        assertTrue(journalBytes() < 1.6 * SIZE);
        history.check();
        try (BlockDevice view = history.device.view("a")) {
            history.delete("a");
            assertEquals(
                    Kind.GONE,
                    assertThrows(BlockException.class, () -> SnapshotHistory.read(view))
                            .kind());
        }
        assertEquals(1, segments().size());
        history.check();
    }

    @Test
    void deleting_the_newest_snapshot_saves_no_cluster_twice() throws Exception {
        history.write(0, SIZE);
        history.take("a");
        history.write(0, SIZE / 2);
        history.take("b");
        history.write(0, SIZE / 4);
        history.delete("b");
        history.write(0, SIZE);
        assertTrue(journalBytes() < 1.05 * SIZE);
        history.check();
    }

    @ParameterizedTest
    @ValueSource(strings = {"delete", "truncate", "flip"})
    void damage_is_never_served(String damage) throws Exception {
        history.write(0, SIZE);
        history.take("a");
        history.write(0, 4 * CLUSTER);
        Path file = segments().getFirst();
        history.take("b");
        history.device.close();
        byte[] bytes = Files.readAllBytes(file);
        bytes[CLUSTER] ^= 1;
        switch (damage) {
            case "delete" -> Files.delete(file);
            case "truncate" -> Files.write(file, new byte[0]);
            default -> Files.write(file, bytes);
        }
        history.restart();
        try (BlockDevice view = history.device.view("a")) {
            assertEquals(
                    Kind.CORRUPT,
                    assertThrows(BlockException.class, () -> SnapshotHistory.read(view))
                            .kind());
        }
        history.expected.remove("a");
        history.change(10);
        history.check();
    }

    private static void assertUnreadable(SnapshotDevice device, String id) throws BlockException {
        assertTrue(device.list().stream().anyMatch(it -> it.id().equals(id) && it.damaged()));
        try (BlockDevice view = device.view(id)) {
            assertThrows(BlockException.class, () -> SnapshotHistory.read(view));
        }
    }

    /// A power cut can leave the first entry as it was before the last batch.
    @ParameterizedTest
    @CsvSource({"truncate, false", "truncate, true", "zero, false"})
    void a_crash_does_not_hide_the_lost_end_of_an_open_segment(String damage, boolean powerCut) throws Exception {
        history.write(0, SIZE);
        history.take("a");
        history.write(0, CLUSTER);
        Path file = segments().getFirst();
        byte[] earlier = Files.readAllBytes(file);
        int lastBatch = (int) journalBytes();
        history.write(CLUSTER, CLUSTER);
        byte[] bytes = Files.readAllBytes(file);
        System.arraycopy(earlier, 0, bytes, 0, powerCut ? JournalEntry.HEADER_BYTES : 0);
        for (int length : new int[] {32, 1000, lastBatch, lastBatch + 40, (int) journalBytes() - 16}) {
            Path crashed = Files.createDirectory(temp.resolve("crashed-" + length));
            Files.copy(directory.resolve("segments.0"), crashed.resolve("segments.0"));
            Files.write(
                    crashed.resolve(file.getFileName()),
                    Arrays.copyOf(Arrays.copyOf(bytes, length), damage.equals("zero") ? bytes.length : length));
            try (SnapshotDevice device = SnapshotHistory.open(new LocalDirectory(crashed), image, SpaceGuard.NONE)) {
                assertUnreadable(device, "a");
            }
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_loss_of_files_in_use_fails_no_write_and_no_later_snapshot(boolean removed) throws Exception {
        history.write(0, SIZE);
        history.take("a");
        history.write(0, CLUSTER);
        Files.write(segments().getFirst(), new byte[0]);
        if (removed) {
            Files.move(directory, temp.resolve("elsewhere"));
        }
        history.device.inspect();
        assertUnreadable(history.device, "a");
        history.expected.remove("a");
        history.write(0, SIZE);
        history.take("b");
        history.change(10);
        history.restart();
        history.check();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_suspicion_deletes_nothing(boolean listWasAway) throws Exception {
        history.write(0, SIZE);
        history.take("a");
        history.write(0, CLUSTER);
        if (listWasAway) {
            history.device.close();
            Files.delete(directory.resolve("segments.1"));
            Files.move(directory.resolve("segments.0"), temp.resolve("list"));
            history.restart();
            Files.move(temp.resolve("list"), directory.resolve("segments.0"));
        } else {
            history.device.distrustImage();
        }
        history.restart();
        assertUnreadable(history.device, "a");
        history.change(10);
        history.take("b");
        assertEquals(List.of("a"), history.device.doubted());
        history.device.trustImage("a");
        history.restart();
        history.check();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_journal_that_has_missed_writes_shows_no_later_data(boolean wasAway) throws Exception {
        history.write(0, SIZE);
        history.take("a");
        history.device.close();
        Path earlier = Files.move(directory, temp.resolve("earlier"));
        if (!wasAway) {
            Files.createDirectory(directory);
            for (String name : new LocalDirectory(earlier).names()) {
                Files.copy(earlier.resolve(name), directory.resolve(name));
            }
        }
        history.restart();
        history.write(0, CLUSTER);
        history.device.close();
        if (!wasAway) {
            Files.move(directory, temp.resolve("later"));
        }
        Files.move(earlier, directory);
        history.restart();
        history.restart();
        assertUnreadable(history.device, "a");
    }

    @ParameterizedTest
    @ValueSource(strings = {"remove", "truncate", "rot"})
    void a_sealed_segment_counts_as_damaged_until_its_file_is_put_back(String damage) throws Exception {
        history.write(0, SIZE);
        history.take("a");
        history.write(0, CLUSTER);
        history.restart();
        Path file = segments().getFirst();
        byte[] bytes = Files.readAllBytes(file);
        switch (damage) {
            case "remove" -> Files.delete(file);
            case "truncate" -> Files.write(file, Arrays.copyOf(bytes, 1000));
            default -> {
                byte[] rotten = bytes.clone();
                rotten[1000]++;
                Files.write(file, rotten);
                assertThrows(BlockException.class, history::check);
            }
        }
        history.device.inspect();
        assertTrue(history.device.list().getFirst().damaged());
        history.restart();
        history.device.inspect();
        assertUnreadable(history.device, "a");

        Files.write(file, bytes);
        history.restart();
        history.device.inspect();
        assertTrue(history.device.list().getFirst().isIntact());
        history.check();
    }

    @ParameterizedTest
    @ValueSource(strings = {"segments.0", "segments.1"})
    void one_copy_of_the_list_is_enough(String copy) throws Exception {
        history.change(20);
        history.take("a");
        history.change(20);
        history.device.close();
        Files.writeString(directory.resolve(copy), "rot");
        history.restart();
        history.check();
        history.device.close();
        Files.delete(directory.resolve(copy.equals("segments.0") ? "segments.1" : "segments.0"));
        history.restart();
        history.check();
    }

    @Test
    void a_write_over_a_bad_sector_succeeds_and_costs_that_cluster() throws Exception {
        history.write(0, SIZE);
        history.take("a");
        badSector = CLUSTER;
        history.write(0, 3 * CLUSTER);
        badSector = -1;
        history.take("b");
        history.write(0, SIZE);
        history.delete("b");
        history.restart();
        assertTrue(history.device.list().getFirst().isIntact());
        assertEquals(
                Map.of("a", List.of(Extent.of(CLUSTER, CLUSTER, Extent.Kind.DATA))), LostClusters.find(history.device));
        try (BlockDevice view = history.device.view("a")) {
            assertThrows(BlockException.class, () -> view.read(CLUSTER, ByteBuffer.allocate(1)));
            ByteBuffer first = ByteBuffer.allocate(CLUSTER);
            view.read(0, first);
            assertEquals(ByteBuffer.wrap(Objects.requireNonNull(history.expected.get("a")), 0, CLUSTER), first.flip());
        }
    }

    @Test
    void a_snapshot_is_stable_under_concurrent_writes_cuts_and_merges() throws Exception {
        history.change(30);
        history.take("a");
        AtomicBoolean isDone = new AtomicBoolean();
        byte[] wanted = Objects.requireNonNull(history.expected.get("a"));
        try (var threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<Future<?>> running = new ArrayList<>();
            for (int thread = 0; thread < 6; thread++) {
                boolean reads = thread == 0;
                running.add(threads.submit(() -> {
                    while (!isDone.get()) {
                        if (reads) {
                            SnapshotHistory.check(history.device, "a", wanted);
                        } else {
                            history.change();
                            history.device.flush();
                        }
                    }
                    return null;
                }));
            }
            try {
                for (int round = 0; round < Rounds.of(40); round++) {
                    history.take("s" + round);
                    history.device.zero(0, CLUSTER, WriteFlag.UNMAP);
                    history.delete("s" + (round - history.random.nextInt(3)));
                }
            } finally {
                isDone.set(true);
            }
            for (Future<?> each : running) {
                each.get();
            }
        }
        SnapshotHistory.check(history.device, "a", wanted);
    }

    @Test
    void a_revert_costs_the_unsaved_data_and_the_holes_that_it_fills() throws Exception {
        history.write(0, SIZE);
        history.take("a");
        history.write(0, 8 * CLUSTER);
        assertEquals(0, RevertCost.of(history.device, "a", true));
        history.device.zero(8 * CLUSTER, 2 * CLUSTER, WriteFlag.UNMAP);
        history.take("b");
        history.write(0, 3 * CLUSTER);
        assertEquals((5 + 2) * CLUSTER, RevertCost.of(history.device, "a", true));
    }
}
