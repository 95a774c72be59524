package dev.lockstep.repagent.hub.storage;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.file.FileContents;
import dev.lockstep.block.journal.JournalEntry;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.journal.PointInTimeView;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.hub.admission.ReplicationProgress;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZonedDateTime;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests views of recovery points, on real files.
class PointInTimeViewTest {
    private static final int CLUSTERS = 64;
    private static final int SIZE = CLUSTERS * SavedRun.CLUSTER_BYTES;
    private static final ZoneId ZONE = ZoneId.of("Europe/Berlin");
    private static final Instant NOON = Instant.parse("2026-12-20T11:00:00Z");

    @TempDir
    private Path path;

    @SuppressWarnings("NullAway.Init")
    private Replica replica;

    private long sequence;

    @BeforeEach
    void open() throws IOException {
        LocalDirectory directory = LocalDirectory.open(path);
        ReplicaImage image = ReplicaHistory.image(directory.create("V1.raw"), directory.create("V1.raw.crc"));
        image.grow(SIZE);
        replica = new Replica(Journal.open(directory), List.of(image), _ -> {});
    }

    /// Writes the same value to some clusters.
    private void write(int first, int count, int value) throws IOException {
        byte[] data = new byte[count * SavedRun.CLUSTER_BYTES];
        java.util.Arrays.fill(data, (byte) value);
        long offset = (long) first * SavedRun.CLUSTER_BYTES;
        replica.apply(List.of(new VolumeChange(0, offset, data.length, ByteBuffer.wrap(data))), ++sequence);
    }

    private void reach(Instant time, String name) throws IOException {
        replica.reach(new StartPoint(sequence, time, false, name));
    }

    private byte[] read(PointInTimeView past) throws IOException {
        ByteBuffer found = ByteBuffer.allocate(SIZE);
        past.read(0, found);
        return found.array();
    }

    @Slow
    @Test
    void a_view_stays_as_it_is_while_everything_changes() throws Exception {
        Random random = new Random(Seeds.next("PointInTimeViewTest"));
        write(0, CLUSTERS, 1);
        reach(NOON, "");
        write(3, 5, 2);
        reach(NOON.plusSeconds(1), "");
        AtomicBoolean done = new AtomicBoolean();
        try (PointInTimeView past = replica.view(
                        "past", 0, SIZE, replica.journal().segments().getLast());
                ExecutorService readers = Executors.newVirtualThreadPerTaskExecutor()) {
            byte[] expected = read(past);
            Future<Integer> reading = readers.submit(() -> {
                int reads = 0;
                while (!done.get()) {
                    assertArrayEquals(expected, read(past));
                    reads++;
                }
                return reads;
            });
            for (int second = 2; second < 120 && !reading.isDone(); second++) {
                int first = random.nextInt(CLUSTERS);
                write(first, 1 + random.nextInt(CLUSTERS - first), second);
                reach(NOON.plusSeconds(second), "");
                List<Segment> since = replica.journal()
                        .since(replica.journal().segments().get(1).span().first());
                if (second % 7 == 0 && since.size() > 4) {
                    replica.journal().merge(since.subList(0, 3));
                }
            }
            done.set(true);
            assertTrue(reading.get() > 0);
        }
    }

    @Slow
    @Test
    void old_recovery_points_are_thinned_and_named_ones_stay() throws Exception {
        Instant start = NOON.minus(Duration.ofHours(30));
        for (int minute = 0; minute <= 30 * 60; minute += 15) {
            write(minute % CLUSTERS, 1, minute / 15);
            reach(start.plus(Duration.ofMinutes(minute)), minute == 45 ? "upgrade" : "");
            if (minute >= 28 * 60) {
                write(0, 1, minute);
                reach(start.plus(Duration.ofMinutes(minute)).plusSeconds(20), "");
            }
        }
        byte[] then = named("upgrade");
        maintain(Duration.ofDays(7));
        List<Instant> left = times();
        assertArrayEquals(then, named("upgrade"));
        // One point for each of the first six hours, plus the named one; then four an hour; in the last hour both
        // points of each minute remain.
        assertEquals(6 + 1 + 24 * 4 + 1 + 5, left.size(), left.toString());
        maintain(Duration.ofHours(2));
        assertEquals(NOON.minus(Duration.ofHours(2)), times().getFirst());
    }

    @Test
    void thinning_continues_after_a_damaged_segment() throws IOException {
        for (int second : new int[] {0, 1, 60, 61, 3600, 7200}) {
            reach(NOON.plusSeconds(second), "");
            write(0, 1, second + 1);
        }
        Files.delete(path.resolve(replica.journal().segments().getFirst().span().fileName()));
        maintain(Duration.ofDays(1));
        assertEquals(
                List.of(
                        NOON,
                        NOON.plusSeconds(1),
                        NOON.plusSeconds(60),
                        NOON.plusSeconds(3600),
                        NOON.plusSeconds(7200)),
                times());
    }

    @Test
    void a_damaged_point_does_not_replace_the_last_intact_one() throws IOException {
        for (int hour = 0; hour < 3; hour++) {
            reach(NOON.plus(Duration.ofHours(hour)), "");
            write(0, 1, hour + 1);
        }
        BlockException _ = replica.journal().segments().getLast().markDamaged("a bad sector");
        maintain(Duration.ZERO);
        assertEquals(NOON.plus(Duration.ofHours(1)), times().getFirst());
    }

    @Test
    void thinning_keeps_the_last_point_before_an_outage() throws IOException {
        for (int second : new int[] {0, 600, 1200, 200_000}) {
            reach(NOON.plusSeconds(second), "");
            write(0, 1, second);
        }
        maintain(Duration.ofDays(7));
        assertEquals(3, times().size());
        maintain(Duration.ofDays(1));
        assertEquals(List.of(NOON.plusSeconds(1200), NOON.plusSeconds(200_000)), times());
    }

    private void maintain(Duration keep) {
        HistoryKeeper keeper = new HistoryKeeper(new RetentionPolicy(keep, Long.MAX_VALUE), new LocalDirectory(path));
        keeper.new Account("vm1", replica::journal, new ReplicationProgress("vm1", Duration.ofSeconds(10), () -> {}))
                .maintain(
                        segment -> java.util.Objects.requireNonNull(segment.start())
                                .time(),
                        _ -> false);
    }

    private List<Instant> times() {
        return replica.journal().segments().stream()
                .map(Segment::start)
                .filter(point -> point != null)
                .map(StartPoint::time)
                .toList();
    }

    private byte[] named(String name) throws IOException {
        try (PointInTimeView past = replica.view(name, 0, SIZE, find(name))) {
            return read(past);
        }
    }

    private Segment find(String text) throws IOException {
        return RecoveryPointSelector.find(replica.journal(), time -> time, text, ZonedDateTime.ofInstant(NOON, ZONE));
    }

    @Test
    void a_recovery_point_is_selected_by_time() throws Exception {
        write(0, 1, 1);
        for (int second = 0; second < 3; second++) {
            reach(NOON.minusSeconds(10).plusMillis(second * 1000L + 300), "");
            write(0, 1, 2 + second);
        }
        assertEquals(11, at("11:59:51"));
        assertEquals(12, at("2026-12-20T11:59:52"));
        assertEquals(12, at("2026-12-20 11:59:59"));
        assertEquals(10, at("2026-12-20T10:59:50.500Z"));
        assertEquals(11, at("2026-12-20T10:59:51Z"));
        assertEquals("2026-12-20T11:00:00", RecoveryPointSelector.local(NOON, ZoneId.of("UTC")));
        assertTrue(String.valueOf(
                        assertThrows(IOException.class, () -> find("12:00:01")).getMessage())
                .contains("the oldest recovery point is from 2026-12-20T11:59:50"));
        assertTrue(String.valueOf(
                        assertThrows(IOException.class, () -> find("soon")).getMessage())
                .contains("'soon' is neither a time"));
    }

    /// Returns the seconds from 11:59:40 to the selected recovery point.
    private long at(String text) throws IOException {
        StartPoint point = java.util.Objects.requireNonNull(find(text).start());
        return Duration.between(NOON.minusSeconds(20), point.time()).toSeconds();
    }

    @Test
    void a_recovery_point_is_not_deleted_while_it_is_read() throws Exception {
        write(0, 1, 1);
        reach(NOON, "");
        write(0, 1, 2);
        reach(NOON.plusSeconds(1), "");
        try (PointInTimeView past =
                replica.view("past", 0, SIZE, replica.journal().segments().getFirst())) {
            assertEquals(0, replica.journal().dropOldest());
            assertEquals(1, read(past)[0]);
        }
        assertTrue(replica.journal().dropOldest() > 0);
    }

    /// An NBD client that is connected or not.
    private record Client(AtomicBoolean connected) implements ExportClients {
        @Override
        public void disconnect(Export export) {}

        @Override
        public boolean hasClients(Export export) {
            return connected.get();
        }
    }

    @Test
    void a_later_client_gets_a_newer_recovery_point() throws Exception {
        reach(NOON, "");
        AtomicReference<Instant> now = new AtomicReference<>(NOON);
        Client client = new Client(new AtomicBoolean(true));
        ViewCache views = new ViewCache(now::get);
        IoCall<PointInTimeView, IOException> factory =
                () -> replica.view("past", 0, SIZE, replica.journal().segments().getLast());
        Export first = views.get("vm1/V1", client, factory);
        for (int second = 0; second < 20; second++) {
            now.set(NOON.plusSeconds(second));
            assertSame(first, views.get("vm1/V1", client, factory));
        }
        now.set(NOON.plusSeconds(600));
        views.sweep(Set.of("vm1/V1"), false);
        // The connection is cut, and the client reconnects later.
        client.connected.set(false);
        views.connectionCut(first);
        now.set(NOON.plusSeconds(615));
        views.sweep(Set.of(), false);
        assertSame(first, views.get("vm1/V1", client, factory));
        now.set(NOON.plusSeconds(640));
        Export second = views.get("vm1/V1", client, factory);
        assertNotSame(first, second);
        // After an orderly disconnect the next client gets a new view.
        views.sweep(Set.of("vm1/V1"), false);
        now.set(NOON.plusSeconds(643));
        assertNotSame(second, views.get("vm1/V1", client, factory));
    }

    /// Losing the first or last sector of a sealed segment must name the file and delete nothing.
    @ParameterizedTest
    @CsvSource({"1, true", "1, false", "3, true", "3, false", "6, true"})
    void a_damaged_segment_is_named(int index, boolean isBeginning) throws Exception {
        for (int second = 0; second < 8; second++) {
            write(second, 2, 1 + second);
            reach(NOON.plusSeconds(second), "");
        }
        replica.journal().merge(replica.journal().segments().subList(3, 5));
        write(0, 1, 9);
        replica.journal().close();
        Segment damaged = replica.journal().segments().get(index);
        damage(damaged, isBeginning ? 0 : damaged.bytes() - 512 - 4096);
    }

    /// A crash can lose only unconfirmed entries. Other missing bytes of the newest segment are damage.
    @ParameterizedTest
    @CsvSource({"0", "512", "8192"})
    void the_loss_of_confirmed_entries_is_damage(long position) throws Exception {
        write(0, 8, 1);
        reach(NOON, "");
        write(0, 4, 2);
        write(4, 1, 3);
        damage(replica.journal().segments().getLast(), position);
    }

    private void damage(Segment segment, long position) throws IOException {
        String name = segment.span().fileName();
        try (FileChannel file = FileChannel.open(path.resolve(name), StandardOpenOption.WRITE)) {
            int _ = file.write(ByteBuffer.allocate(512), position);
        }
        // The newest file may still be locked.
        Set<String> before = Set.copyOf(LocalDirectory.open(path).names());
        LocalDirectory directory = LocalDirectory.open(path.resolve("copy"));
        for (String file : before) {
            Files.copy(path.resolve(file), directory.path().resolve(file));
        }
        try (Journal journal = Journal.open(directory)) {
            assertEquals(
                    List.of(segment.span()),
                    journal.segments().stream()
                            .filter(Segment::isDamaged)
                            .map(Segment::span)
                            .toList());
        }
        assertEquals(before, Set.copyOf(directory.names()));
    }

    @Test
    void a_read_of_a_truncated_segment_fails() throws Exception {
        Path file = Files.write(path.resolve("short"), new byte[1 << 20]);
        try (FileContents contents = LocalDirectory.open(path).contents("short")) {
            try (FileChannel cut = FileChannel.open(file, StandardOpenOption.WRITE)) {
                cut.truncate(0);
            }
            assertThrows(UncheckedIOException.class, () -> JournalEntry.at(contents, 4096));
        }
    }
}
