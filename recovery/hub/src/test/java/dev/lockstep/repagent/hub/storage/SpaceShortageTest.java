package dev.lockstep.repagent.hub.storage;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.repagent.agent.AgentStatus;
import dev.lockstep.repagent.site.HubSite;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// The machine `busy` or another program causes a shortage of space. After each test, the machine `quiet` must have
/// all of its recovery points and still be replicated.
@Slow
class SpaceShortageTest {
    private static final int MIB = 1 << 20;
    private static final int BYTES = 128 << 10;

    private final HubSite site;
    private final SourceHost busy;
    private final SourceHost quiet;

    SpaceShortageTest(@TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        site = new HubSite(directory);
        busy = site.addSource("busy", 4 * MIB, "V1");
        quiet = site.addSource("quiet", BYTES, "V1");
    }

    private void start(long spaceBytes) throws IOException {
        site.spaceBytes = spaceBytes;
        site.startHub();
        quiet.start();
        busy.start();
        site.awaitState("quiet", "protected");
        site.awaitState("busy", "protected");
        for (int round = 1; round <= 3; round++) {
            quiet.write("V1", 0, filled(round, 4096));
            site.mark("quiet", "q" + round);
        }
        rounds(1, 1);
    }

    /// Leaves 2 MiB of a file system with 16 MiB, whose reserve is about 330 KiB.
    private void shrinkDrive() {
        site.drive.setFreeBytes(16 * MIB);
        site.drive.occupy(14 * MIB);
    }

    private void rounds(int first, int last) throws IOException {
        for (int round = first; round <= last; round++) {
            busy.write("V1", 0, filled(round, BYTES));
            site.mark("busy", "b" + round);
        }
    }

    private void writeUntilPaused() throws IOException {
        for (int round = 2; round < 100 && !site.state("busy").equals("paused"); round++) {
            busy.write("V1", 0, filled(round, BYTES));
            site.pass(Duration.ofSeconds(2));
        }
        site.awaitState("busy", "paused");
        site.await(() -> busy.status().problem().contains("is full"));
        assertEquals(AgentStatus.State.BEHIND, busy.status().state());
    }

    private static byte[] filled(int value, int length) {
        byte[] data = new byte[length];
        Arrays.fill(data, (byte) value);
        return data;
    }

    private long number(String key) throws IOException {
        return site.status("busy").path(key).asLong(-1);
    }

    private void assertError(String part) throws IOException {
        String error = site.status("busy").path("error").asString();
        assertTrue(error.contains(part), error);
    }

    @AfterEach
    void check_the_quiet_machine() throws IOException {
        try (site) {
            site.pass(HistoryKeeper.INTERVAL.plusSeconds(1));
            quiet.write("V1", 0, filled(4, 4096));
            site.mark("quiet", "q4");
            assertEquals(List.of("q1", "q2", "q3", "q4"), site.names("quiet"));
            assertEquals(1, site.read("quiet/V1@q1")[0]);
            assertEquals(0, site.status("quiet").path("pointsDeletedEarly").asLong(-1));
        }
    }

    @Test
    void a_busy_journal_stays_within_the_limit_and_the_warning_ends() throws IOException {
        start(MIB);
        for (int round = 2; round < 20; round++) {
            rounds(round, round);
            assertTrue(number("journalBytes") < MIB + 2 * BYTES);
        }
        assertError("deleted early");
        assertTrue(number("pointsDeletedEarly") >= 19 - site.names("busy").size());
        assertEquals(16, site.read("busy/V1@b16")[0]);

        busy.stop();
        quiet.stop();
        site.pass(HistoryKeeper.INTERVAL.multipliedBy(2));
        site.stopHub();
        site.startHub();
        assertError("deleted early");
        assertTrue(number("pointsDeletedEarly") >= 19 - site.names("busy").size());
        site.setSpeed(5000);
        site.pass(Duration.ofMinutes(62));
        site.setSpeed(50);
        site.await(() -> !site.status("busy").hasNonNull("error"));
        quiet.start();
    }

    @Test
    void a_missing_journal_file_neither_deletes_others_nor_lifts_the_limit() throws IOException {
        start(MIB);
        rounds(2, 4);
        site.stopHub();
        List<Path> files;
        try (Stream<Path> all = Files.list(site.directory().resolve("busy"))) {
            files = all.filter(file -> file.toString().contains("undo-"))
                    .sorted()
                    .toList();
        }
        Files.delete(files.get(2));
        site.startHub();
        site.pass(Duration.ofSeconds(25));
        assertTrue(Files.exists(files.getFirst()));
        rounds(5, 18);
        assertTrue(number("journalBytes") < MIB + 2 * BYTES);
        assertEquals(0, number("damagedFiles"));
    }

    @Test
    void a_busy_journal_pays_for_a_full_drive() throws IOException {
        start(Long.MAX_VALUE);
        shrinkDrive();
        rounds(2, 30);
        assertError("the hub's disk was full");
        assertEquals(27, site.read("busy/V1@b27")[0]);
    }

    @Test
    void a_recovery_test_pauses_its_machine_at_the_limit() throws IOException {
        start(MIB / 2);
        site.execute("hub-test", "busy");
        writeUntilPaused();
        assertError("--space");
        assertEquals(1, site.read("busy/V1@test")[0]);
        site.execute("hub-test", "busy", "end", true);
        site.mark("busy", "after");
        site.await(() ->
                number("journalBytes") <= MIB / 2 && busy.status().problem().isEmpty());
        assertArrayEquals(busy.contents("V1"), site.read("busy/V1@after"));
    }

    @Test
    void a_failover_after_a_pause_has_the_writes_that_a_lost_agent_had_sent() throws IOException {
        start(MIB / 2);
        site.execute("hub-test", "busy");
        writeUntilPaused();
        busy.write("V1", 0, filled(100, 4096));
        site.pass(Duration.ofSeconds(30));
        busy.kill();
        site.await(() -> !site.status("busy").path("connected").asBoolean());
        assertError("the writes already received");

        site.execute("hub-test", "busy", "end", true);
        site.await(() -> !site.state("busy").equals("paused"));
        site.execute("hub-recover", "busy");
        assertArrayEquals(busy.contents("V1"), site.read("busy/V1"));
    }

    @Test
    void a_restore_keeps_its_point_on_a_full_drive() throws IOException {
        start(Long.MAX_VALUE);
        shrinkDrive();
        try (BlockDevice restore = site.connect("busy/V1@b1")) {
            writeUntilPaused();
            ByteBuffer data = ByteBuffer.allocate(BYTES);
            restore.read(0, data);
            assertArrayEquals(filled(1, BYTES), data.array());
        }
        site.mark("busy", "after");
        assertFalse(site.names("busy").contains("b1"));
    }

    @ParameterizedTest
    @CsvSource({"hub-test, busy/V1@test", "hub-recover, busy/V1"})
    void a_writable_disk_stops_growing_before_the_drive_is_full(String command, String export) throws IOException {
        start(Long.MAX_VALUE);
        site.execute(command, "busy");
        shrinkDrive();
        try (BlockDevice disk = site.connect(export)) {
            BlockException full = assertThrows(BlockException.class, () -> {
                for (long at = 0; at < disk.size(); at += BYTES) {
                    disk.write(at, ByteBuffer.wrap(filled(7, BYTES)), WriteFlag.DURABLE);
                }
            });
            assertEquals(BlockException.Kind.NO_SPACE, full.kind());
            disk.write(0, ByteBuffer.wrap(filled(8, BYTES)), WriteFlag.DURABLE);
        }
    }

    @Test
    void a_recovered_guest_gets_space_from_a_journal_that_has_filled_the_drive() throws IOException {
        start(Long.MAX_VALUE);
        site.addSource("lost", MIB / 2, "V1").start();
        site.awaitState("lost", "protected");
        shrinkDrive();
        rounds(2, 20);
        site.execute("hub-recover", "lost");
        try (BlockDevice disk = site.connect("lost/V1")) {
            for (long at = 0; at < disk.size(); at += BYTES) {
                disk.write(at, ByteBuffer.wrap(filled(7, BYTES)), WriteFlag.DURABLE);
            }
        }
        assertArrayEquals(filled(7, MIB / 2), site.read("lost/V1"));
    }

    @Test
    void a_completed_first_sync_does_not_pay_for_another_machine() throws IOException {
        start(Long.MAX_VALUE);
        SourceHost large = site.addSource("large", 4 * MIB);
        large.blankDisk("V1", 4 * MIB).write(0, ByteBuffer.wrap(filled(9, 4 * MIB)), WriteFlag.DURABLE);
        large.start();
        site.mark("large", "old");
        large.write("V1", 0, filled(1, MIB / 2));
        site.mark("large", "new");
        shrinkDrive();
        rounds(2, 20);
        assertEquals(List.of("old", "new"), site.names("large"));
    }

    @Test
    void rewrites_of_one_block_need_its_space_once() throws IOException {
        start(Long.MAX_VALUE);
        shrinkDrive();
        site.drive.occupy(2 * MIB);
        writeUntilPaused();
        site.setSpeed(1);
        for (int round = 0; round < 60; round++) {
            busy.write("V1", 0, filled(round, BYTES));
        }
        site.setSpeed(50);
        site.pass(Duration.ofSeconds(20));
        site.drive.occupy(-2 * MIB);
        site.mark("busy", "after");
        assertEquals(0, number("pointsDeletedEarly"));
    }

    @Test
    void a_clock_jump_on_a_full_drive_only_pauses() throws IOException {
        start(Long.MAX_VALUE);
        site.drive.set(Fault.FULL);
        site.clock.setError(Duration.ofDays(2));
        busy.clock.setError(Duration.ofDays(2));
        assertThrows(IOException.class, () -> site.execute("hub-mark", "busy", "name", "full"));
        site.awaitState("busy", "paused");
        assertError("machine.json");
        site.drive.set(Fault.NONE);
        site.mark("busy", "after");
        site.pass(Duration.ofSeconds(25));
        assertEquals(1, site.read("busy/V1@b1")[0]);
    }

    @Test
    void a_first_sync_waits_for_space() throws IOException {
        start(Long.MAX_VALUE);
        rounds(2, 12);
        shrinkDrive();
        SourceHost large = site.addSource("large", 3 * MIB);
        large.blankDisk("V1", 3 * MIB).write(0, ByteBuffer.wrap(filled(9, 3 * MIB)), WriteFlag.DURABLE);
        large.start();
        site.awaitState("large", "paused");
        site.pass(Duration.ofSeconds(25));
        assertEquals(12, site.names("busy").size());
        site.drive.occupy(-4 * MIB);
        site.awaitState("large", "protected");
    }

    @Test
    void a_drive_that_stays_full_does_not_drain_the_history() throws IOException {
        start(Long.MAX_VALUE);
        rounds(2, 20);
        shrinkDrive();
        site.drive.set(Fault.FULL);
        site.pass(Duration.ofSeconds(25));
        assertEquals(0, number("pointsDeletedEarly"));
        writeUntilPaused();
        site.pass(Duration.ofSeconds(25));
        assertTrue(site.names("busy").contains("b8"), site.names("busy").toString());
        site.drive.set(Fault.NONE);
        site.mark("busy", "after");
    }
}
