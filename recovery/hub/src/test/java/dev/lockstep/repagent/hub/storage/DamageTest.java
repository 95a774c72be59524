package dev.lockstep.repagent.hub.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.journal.Damage;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.journal.PointInTimeView;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.SegmentMerger;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.repagent.Message;
import java.io.File;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Damages the files of a machine. A read must return the right data or fail, and verification must
/// name the file.
class DamageTest {
    private static final int CLUSTER = SavedRun.CLUSTER_BYTES;
    private static final int SIZE = 80 * CLUSTER + 512;

    @TempDir(factory = dev.lockstep.block.MemoryTempDir.class)
    private Path path;

    private final Random random = new Random(Seeds.get());
    private final byte[] disk = new byte[SIZE];

    /// The disk at each recovery point, by the point's name.
    private final Map<String, byte[]> points = new LinkedHashMap<>();

    private long sequence;

    @SuppressWarnings("NullAway.Init")
    private MachineDisks disks;

    /// Creates three recovery points. The first segment has 40 runs, so its index has two blocks.
    @BeforeEach
    void create() throws IOException {
        open();
        List<Integer> _ = disks.take(List.of(new Message.Volume("V1", SIZE / 512)));
        write(0, SIZE);
        reach("first");
        for (int cluster = 0; cluster < 80; cluster += 2) {
            write(cluster * CLUSTER + 512, 512);
        }
        reach("second");
        write(0, 3 * CLUSTER);
        reach("third");
    }

    private void open() throws IOException {
        disks = MachineDisks.open(LocalDirectory.open(path), _ -> {});
    }

    @AfterEach
    void close() throws IOException {
        disks.close();
    }

    private void write(int offset, int length) throws IOException {
        byte[] data = new byte[length];
        random.nextBytes(data);
        System.arraycopy(data, 0, disk, offset, length);
        resend(offset, length);
    }

    private void resend(int offset, int length) throws IOException {
        disks.replica()
                .apply(List.of(new VolumeChange(0, offset, length, ByteBuffer.wrap(disk, offset, length))), ++sequence);
    }

    private void reach(String name) throws IOException {
        disks.replica().reach(new StartPoint(sequence, Instant.ofEpochSecond(points.size()), false, name));
        points.put(name, disk.clone());
    }

    private void flip(String file, long position) throws IOException {
        try (RandomAccessFile bytes = new RandomAccessFile(path.resolve(file).toFile(), "rw")) {
            bytes.seek(position);
            int old = bytes.read();
            bytes.seek(position);
            bytes.write(old ^ 4);
        }
    }

    private PointInTimeView view(String name) throws IOException {
        return disks.replica()
                .view(
                        name,
                        0,
                        disks.replica().images().getFirst().size(),
                        disks.points().find(name));
    }

    /// Reads as a copy does, skipping holes. Returns the points whose reads fail.
    private List<String> unreadablePoints() throws IOException {
        List<String> failed = new ArrayList<>();
        for (var point : points.entrySet()) {
            try (PointInTimeView past = view(point.getKey())) {
                byte[] found = new byte[SIZE];
                ExtentCursor extents = new ExtentCursor(past::extents, SIZE);
                for (int at = 0; at < SIZE; ) {
                    Extent extent = extents.at(at);
                    if (extent.kind() == Extent.Kind.DATA) {
                        past.read(at, ByteBuffer.wrap(found, at, (int) extent.length()));
                    }
                    at = (int) extent.end();
                }
                assertArrayEquals(point.getValue(), found, point.getKey());
            } catch (BlockException e) {
                assertEquals(BlockException.Kind.CORRUPT, e.kind(), e::toString);
                failed.add(point.getKey());
            }
        }
        return failed;
    }

    private Verifier.Report verify() {
        Verifier verifier = new Verifier("vm1", disks);
        verifier.start();
        await().pollInterval(Duration.ofMillis(1))
                .until(() -> !verifier.report().running());
        return verifier.report();
    }

    private List<String> damagedFiles() {
        Verifier.Report report = verify();
        assertNull(report.error());
        return report.damage().stream().map(Damage::file).toList();
    }

    @Test
    void closing_the_disks_closes_the_files_of_an_open_view() throws IOException {
        try (PointInTimeView view = view("first")) {
            view.read(0, ByteBuffer.allocate(SIZE));
            disks.close();
            for (File descriptor : Objects.requireNonNull(new File("/proc/self/fd").listFiles())) {
                String file = descriptor.getCanonicalPath();
                assertFalse(file.startsWith(path + "/"), file);
            }
        }
        open();
    }

    private Segment firstSegment() {
        return disks.replica().journal().segments().getFirst();
    }

    @Slow
    @Test
    void no_flipped_bit_in_a_segment_gives_wrong_data() throws IOException {
        String file = firstSegment().span().fileName();
        long index = 32 + "first".length() + 40L * (32 + CLUSTER + 32);
        // An open view keeps the file open.
        try (PointInTimeView _ = view("first")) {
            for (int count = 0; count < 40; count++) {
                long position = count % 2 == 0 ? random.nextLong(index) : index + random.nextInt(32 + 40 * 24);
                flip(file, position);
                assertTrue(List.of("first").containsAll(unreadablePoints()));
                assertEquals(List.of(file), damagedFiles(), "offset " + position);
                flip(file, position);
                assertEquals(List.of(), damagedFiles());
                assertEquals(List.of(), unreadablePoints());
            }
        }
    }

    @Test
    void a_damaged_segment_is_not_merged_into_one_with_valid_checksums() throws IOException {
        flip(firstSegment().span().fileName(), 1000);
        Journal journal = disks.replica().journal();
        assertThrows(
                BlockException.class, () -> journal.merge(journal.segments().subList(0, 2)));
        assertEquals(1, disks.replica().damage().size());
        assertEquals(List.of("first"), unreadablePoints());
        assertTrue(journal.dropOldest() > 0);
        assertEquals(List.of(), disks.replica().damage());
    }

    @Test
    void the_segment_being_written_is_verified_too() throws IOException {
        write(0, CLUSTER);
        String file = disks.replica().journal().segments().getLast().span().fileName();
        flip(file, 1000);
        assertEquals(List.of("third"), unreadablePoints());
        assertEquals(List.of(file), damagedFiles());
    }

    @Test
    void a_deleted_segment_is_an_error() throws IOException {
        String file = firstSegment().span().fileName();
        Files.delete(path.resolve(file));
        assertEquals(List.of("first"), unreadablePoints());
        assertEquals(List.of(file), damagedFiles());
    }

    @ParameterizedTest
    @CsvSource({"V1.raw, 20490", "V1.raw, 327700", "V1.raw.crc, 4116"})
    void a_damaged_image_is_repaired_by_the_same_data(String file, long position) throws IOException {
        close();
        flip(file, position);
        open();
        assertEquals(List.of("V1.raw"), damagedFiles());
        assertFalse(unreadablePoints().isEmpty());
        resend(0, SIZE);
        assertEquals(List.of(), unreadablePoints());
        assertEquals(List.of(), damagedFiles());
    }

    @Test
    void a_hole_in_place_of_data_is_damage() throws IOException {
        close();
        try (RandomAccessFile image =
                new RandomAccessFile(path.resolve("V1.raw").toFile(), "rw")) {
            image.setLength(64L * CLUSTER);
            image.setLength(SIZE);
        }
        open();
        assertEquals(List.of("first", "second", "third"), unreadablePoints());
    }

    @Test
    void overwriting_damage_does_not_hide_it() throws IOException {
        flip("V1.raw", 5 * CLUSTER + 2000);
        write(5 * CLUSTER, 512);
        reach("partly overwritten");
        write(5 * CLUSTER, CLUSTER);
        reach("overwritten");
        close();
        open();
        assertEquals(2, disks.replica().damage().size());
        assertEquals(List.of("first", "second", "third", "partly overwritten"), unreadablePoints());
    }

    @Test
    void an_image_of_an_earlier_release_gets_checksums() throws IOException {
        close();
        Files.delete(path.resolve("V1.raw.crc"));
        open();
        assertEquals(List.of(), unreadablePoints());
        write(CLUSTER, 512);
        reach("later");
        close();
        flip("V1.raw", 33 * CLUSTER);
        open();
        assertEquals(List.of("V1.raw"), damagedFiles());
    }

    @Test
    void the_record_is_repaired_from_memory_or_from_its_copy() throws IOException {
        String text = Files.readString(path.resolve("machine.json"));
        flip("machine.json", 30);
        flip("machine.json.copy", 30);
        assertEquals(List.of(), damagedFiles());
        close();
        Files.delete(path.resolve("machine.json"));
        open();
        assertEquals(text, Files.readString(path.resolve("machine.json")));
        assertEquals(List.of(), unreadablePoints());
    }

    @Test
    void a_machine_without_a_valid_record_or_an_image_is_not_opened() throws IOException {
        Path record = path.resolve("machine.json");
        String text = Files.readString(record);
        close();
        Files.delete(path.resolve("machine.json.copy"));
        Files.writeString(record, text.replace("" + SIZE, "" + (SIZE - 512)));
        assertTrue(assertThrows(IOException.class, this::open).toString().contains("checksum mismatch"));
        Files.delete(record);
        assertTrue(assertThrows(IOException.class, this::open).toString().contains("machine.json is missing"));
        Files.writeString(record, text);
        Files.delete(path.resolve("V1.raw"));
        assertTrue(assertThrows(IOException.class, this::open).toString().contains("V1.raw is missing"));
    }

    private Map<String, byte[]> copyFiles() throws IOException {
        Map<String, byte[]> files = new LinkedHashMap<>();
        for (String name : disks.directory().names()) {
            files.put(name, Files.readAllBytes(path.resolve(name)));
        }
        return files;
    }

    /// The digits give the time at which the image, the checksums' header, their rest and the journal were copied.
    @ParameterizedTest
    @CsvSource({
        "0000, 3, 0",
        "1111, 4, 0",
        "0001, 0, 0",
        "1110, 0, 0",
        "1010, 0, 0",
        "0110, 0, 0",
        "1001, 0, 0",
        "1000, 3, 3",
        "0111, 4, 1"
    })
    void files_copied_at_different_times_give_no_wrong_data(String times, int listed, int unreadable)
            throws IOException {
        write(6 * CLUSTER, CLUSTER);
        Map<String, byte[]> early = copyFiles();
        write(7 * CLUSTER, CLUSTER);
        reach("fourth");
        write(8 * CLUSTER, CLUSTER);
        Map<String, byte[]> late = copyFiles();
        var copies = times.chars().mapToObj(time -> time == '0' ? early : late).toList();
        close();
        for (String name : disks.directory().names()) {
            byte[] bytes = copies.get(name.endsWith(".raw") ? 0 : name.endsWith(".crc") ? 2 : 3)
                    .get(name);
            Files.delete(path.resolve(name));
            if (bytes != null) {
                if (name.endsWith(".crc")) {
                    System.arraycopy(Objects.requireNonNull(copies.get(1).get(name)), 0, bytes, 0, CLUSTER);
                }
                Files.write(path.resolve(name), bytes);
            }
        }
        open();
        points.keySet().retainAll(listedPoints());
        assertEquals(listed, points.size());
        assertEquals(unreadable, unreadablePoints().size());
        disks.replica().images().getFirst().markMayBeAhead();
        close();
        open();
        resend(0, SIZE);
        reach("new");
        close();
        open();
        assertEquals(List.copyOf(points.keySet()), listedPoints());
        assertFalse(unreadablePoints().contains("new"));
        if (times.equals("0001")) {
            assertTrue(disks.damage().toString().contains("copied at different times"), disks.damage()::toString);
        }
    }

    @Test
    void growth_does_not_turn_the_trailer_into_checksums() throws IOException {
        List<Integer> _ = disks.take(List.of(new Message.Volume("V1", (8 << 20) / 512)));
        assertEquals(List.of(), damagedFiles());
    }

    private List<String> listedPoints() {
        return disks.replica().journal().points().stream().map(StartPoint::name).toList();
    }

    @ParameterizedTest
    @CsvSource({
        "0, all, second third",
        "1, all, third",
        "1, end, third",
        "1, missing, third",
        "2, all, ''",
        "2, end, ''",
        "2, missing, ''"
    })
    void a_journal_file_costs_the_points_that_need_it_until_it_is_restored(int index, String lost, String left)
            throws IOException {
        write(0, 4 * CLUSTER);
        String name = disks.replica().journal().segments().get(index).span().fileName();
        Path file = path.resolve(name);
        close();
        byte[] backup = Files.readAllBytes(file);
        switch (lost) {
            case "all" -> Files.write(file, new byte[backup.length]);
            case "end" -> Files.write(file, Arrays.copyOf(backup, backup.length - 2 * CLUSTER));
            default -> Files.delete(file);
        }
        open();
        assertEquals(left, String.join(" ", listedPoints()));
        write(CLUSTER, 9 * CLUSTER);
        reach("later");
        close();
        open();
        assertEquals(List.of(name), damagedFiles());
        Files.write(file, backup);
        assertEquals(List.of(), damagedFiles());
        assertEquals(List.copyOf(points.keySet()), listedPoints());
        assertEquals(List.of(), unreadablePoints());
    }

    /// The files are a merged one with data in its first 3 blocks, one that has only saved zeroes, and an empty one.
    @ParameterizedTest
    @CsvSource({"1, 0, 3", "1, 3, 3", "1, 4, 0", "3, 0, 0", "3, 1, 0", "4, 0, 0", "4, 1, 0"})
    void a_lost_block_of_a_journal_file_costs_only_its_data(int index, int block, int lostMax) throws IOException {
        reach("fourth");
        Journal journal = disks.replica().journal();
        journal.merge(journal.segments().subList(1, 3));
        points.remove("third");
        Arrays.fill(disk, 0, CLUSTER, (byte) 0);
        resend(0, CLUSTER);
        reach("zeroed");
        write(0, CLUSTER);
        reach("newest");
        close();
        Path name = path.resolve(journal.segments().get(index).span().fileName());
        try (RandomAccessFile file = new RandomAccessFile(name.toFile(), "rw")) {
            file.seek((long) block * CLUSTER);
            file.write(new byte[(int) Math.min(CLUSTER, file.length() - file.getFilePointer())]);
        }
        open();
        assertEquals(List.copyOf(points.keySet()), listedPoints());
        for (var point : points.entrySet()) {
            try (PointInTimeView past = view(point.getKey())) {
                int from = lostMax * CLUSTER;
                assertArrayEquals(
                        Arrays.copyOfRange(point.getValue(), from, SIZE), DiskModel.read(past, from, SIZE - from));
            }
        }
    }

    @Test
    void the_inputs_of_a_damaged_merge_are_used_and_not_deleted() throws IOException {
        List<Segment> inputs = disks.replica().journal().segments().subList(0, 2);
        Segment.Span span = new Segment.Span(
                inputs.getFirst().span().first(), inputs.getLast().span().last());
        Segment _ = SegmentMerger.merge(disks.directory(), span, inputs);
        close();
        flip(span.fileName(), 1000);
        open();
        assertEquals(List.of(), unreadablePoints());
    }

    @Test
    void known_damage_survives_a_restart_until_it_is_repaired() throws IOException {
        String segment = firstSegment().span().fileName();
        flip(segment, 1000);
        flip("V1.raw", 33 * CLUSTER);
        List<Damage> found = verify().damage();
        assertEquals(2, found.size());
        close();
        open();
        assertEquals(found, disks.replica().damage());
        resend(33 * CLUSTER, CLUSTER);
        close();
        flip(segment, 1000);
        open();
        assertEquals(List.of(), disks.replica().damage());
    }

    @Test
    void a_second_partial_write_does_not_hide_damage_even_if_the_checksums_are_lost() throws IOException {
        write(5 * CLUSTER, 512);
        flip("V1.raw", 5 * CLUSTER + 2000);
        write(5 * CLUSTER, 512);
        reach("later");
        close();
        Files.delete(path.resolve("V1.raw.crc"));
        Files.delete(path.resolve("integrity"));
        open();
        assertEquals(List.of("later"), unreadablePoints());
    }
}
