package dev.lockstep.repagent.hub.storage;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.repagent.site.HubSite;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Random;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Gives the drive of a running hub bad sectors, or fails it.
@Slow
@SuppressWarnings("NullAway.Init")
class DriveFaultTest {
    private static final int SIZE = 256 << 10;
    private static final int BLOCK = 4096;
    private static final int BAD = 20 * BLOCK;

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final Random random = new Random(Seeds.get());
    private final byte[] before = bytes(SIZE);
    private HubSite site;
    private SourceHost source;

    @BeforeEach
    void protect() throws IOException {
        site = new HubSite(directory);
        site.startHub();
        source = site.addSource("vm1", SIZE, "V1");
        source.start();
        site.awaitState("vm1", "protected");
        source.write("V1", 0, before);
        site.mark("vm1", "before");
    }

    @AfterEach
    void close() throws IOException {
        site.close();
    }

    private byte[] bytes(int length) {
        byte[] data = new byte[length];
        random.nextBytes(data);
        return data;
    }

    private String status(String key) throws IOException {
        return site.status("vm1").path(key).asString();
    }

    private void verify() throws IOException {
        site.execute("hub-verify", "vm1");
        site.await(
                () -> !site.execute("hub-verify-status", "vm1").at("/0/running").asBoolean());
    }

    @ParameterizedTest
    @CsvSource({"V1.raw", "V1.recovered.data"})
    void a_verification_finds_an_open_file_that_was_deleted(String file) throws IOException {
        site.execute("hub-recover", "vm1");
        verify();
        assertEquals("0", status("damagedFiles"));
        Files.delete(site.directory().resolve("vm1").resolve(file));
        verify();
        assertTrue(status("error").contains(file + " is damaged: it was deleted"), status("error"));
    }

    @ParameterizedTest
    @CsvSource({"0, 4096", "512, 512", "-512, 1024"})
    void overwriting_a_bad_sector_costs_one_block_of_the_older_points(int skip, int length) throws IOException {
        site.drive.spoil("vm1/V1.raw", BAD + 2048);
        source.write("V1", BAD + skip, bytes(length));
        site.mark("vm1", "after");
        assertArrayEquals(source.contents("V1"), site.read("vm1/V1@after"));
        try (BlockDevice past = site.connect("vm1/V1@before")) {
            assertArrayEquals(Arrays.copyOf(before, BAD), DiskModel.read(past, 0, BAD));
            assertArrayEquals(
                    Arrays.copyOfRange(before, BAD + BLOCK, SIZE),
                    DiskModel.read(past, BAD + BLOCK, SIZE - BAD - BLOCK));
            assertThrows(IOException.class, () -> DiskModel.read(past, BAD, BLOCK));
        }
    }

    @ParameterizedTest
    @CsvSource({"V1.raw, 0", "V1.raw, 81920", "V1.raw.crc, 0", "V1.raw.crc, 4096"})
    void a_bad_sector_is_repaired_after_a_crash_of_both_hosts(String file, long offset) throws IOException {
        source.kill();
        site.killHub(false);
        site.drive.spoil("vm1/" + file, offset);
        site.startHub();
        source.start();
        site.awaitState("vm1", "protected");
        verify();
        site.await(() -> status("damagedFiles").equals("0"));
        assertArrayEquals(before, site.read("vm1/V1@before"));
        source.stop();
        site.drive.rot("vm1/V1.raw", SIZE - 1);
        assertThrows(IOException.class, () -> site.read("vm1/V1@before"), "the checksums are in use again");
    }

    @ParameterizedTest
    @CsvSource({"FAILS_WRITES", "DEAD"})
    void the_status_names_a_failed_drive_until_it_works_again(Fault fault) throws IOException {
        site.drive.set(fault);
        source.write("V1", BAD, bytes(BLOCK));
        site.await(() -> status("advice").contains("hub's drive"));
        assertFalse(status("advice").contains("network"));
        assertFalse(status("state").equals("protected"));
        site.drive.set(Fault.NONE);
        site.mark("vm1", "after");
        assertArrayEquals(source.contents("V1"), site.read("vm1/V1@after"));
        assertArrayEquals(before, site.read("vm1/V1@before"));
        site.await(() -> status("advice").equals("nothing"));
    }

    @Test
    void a_failback_repairs_the_replica_from_the_source() throws IOException {
        source.kill();
        site.execute("hub-recover", "vm1", "at", "before");
        site.drive.spoil("vm1/V1.raw", BAD);
        site.drive.rot("vm1/V1.raw", 0);
        site.execute("hub-return", "vm1");
        source.start();
        site.awaitState("vm1", "protected");
        assertArrayEquals(before, source.contents("V1"));
        assertArrayEquals(before, site.read("vm1/V1@before"));
        assertEquals("0", status("damagedFiles"));
    }

    @ParameterizedTest
    @CsvSource({"V1.raw", "V1.recovered.data"})
    void a_failback_waits_for_consent_to_zero_a_block_that_no_host_has(String file) throws IOException {
        source.kill();
        site.execute("hub-recover", "vm1", "at", "before");
        if (file.equals("V1.raw")) {
            source.disks.firstEntry().getValue().rot(BAD, ByteBuffer.wrap(bytes(3 * BLOCK)));
        } else {
            try (BlockDevice disk = site.connect("vm1/V1")) {
                disk.write(BAD, ByteBuffer.wrap(bytes(3 * BLOCK)), WriteFlag.DURABLE);
            }
        }
        byte[] expected = site.read("vm1/V1");
        for (int at : new int[] {BAD, BAD + 2 * BLOCK}) {
            site.drive.spoil("vm1/" + file, at);
            Arrays.fill(expected, at, at + BLOCK, (byte) 0);
        }
        verify();
        site.stopHub();
        site.startHub();
        assertTrue(status("error").contains("8 KiB"), status("error"));
        site.execute("hub-return", "vm1");
        source.start();
        site.await(() -> status("advice").contains("lockstep hub failback vm1 --zero-damaged"));
        assertEquals("returning", status("state"));
        site.execute("hub-return", "vm1", "zero-damaged", true);
        site.awaitState("vm1", "protected");
        assertArrayEquals(expected, source.contents("V1"));
        assertArrayEquals(expected, site.read("vm1/V1"));
    }

    private String newestJournalFile() throws IOException {
        return "vm1/"
                + new LocalDirectory(site.directory().resolve("vm1"))
                        .names().stream()
                                .filter(name -> name.startsWith("undo-"))
                                .max(String::compareTo)
                                .orElseThrow();
    }

    @Test
    void a_bad_sector_at_the_end_of_the_journal_is_rewritten() throws IOException {
        site.drive.spoil(newestJournalFile(), 0);
        source.write("V1", BAD, bytes(BLOCK));
        site.mark("vm1", "after");
        verify();
        assertEquals("0", status("damagedFiles"));
        assertArrayEquals(before, site.read("vm1/V1@before"));
    }

    @Test
    void a_forced_failover_uses_the_replica_if_damage_has_cost_every_point() throws IOException {
        source.kill();
        site.stopHub();
        Files.delete(site.directory().resolve(newestJournalFile()));
        site.startHub();
        assertTrue(status("advice").contains("lockstep hub failover vm1 --force"), status("advice"));
        assertThrows(IOException.class, () -> site.execute("hub-recover", "vm1"));
        assertFalse(site.execute("hub-recover", "vm1", "force", true)
                .path("complete")
                .asBoolean());
        assertTrue(status("advice").contains("may be inconsistent"), status("advice"));
        assertTrue(status("advice").contains("an idle one is not always detected"), status("advice"));
        assertArrayEquals(before, site.read("vm1/V1"));
        site.execute("hub-return", "vm1");
        source.start();
        site.awaitState("vm1", "protected");
        assertArrayEquals(before, source.contents("V1"));
    }

    @ParameterizedTest
    @CsvSource({"V1.recovered.map, 0", "V1.recovered.map, 8192", "V1.recovered.map.copy, 8192", "undo, 0"})
    void a_recovered_disk_survives_damaged_metadata_and_a_crash(String file, long offset) throws IOException {
        source.kill();
        site.execute("hub-recover", "vm1", "at", "before");
        try (BlockDevice disk = site.connect("vm1/V1")) {
            disk.write(BAD, ByteBuffer.wrap(bytes(BLOCK)), WriteFlag.DURABLE);
        }
        byte[] expected = site.read("vm1/V1");
        site.drive.rot(file.equals("undo") ? newestJournalFile() : "vm1/" + file, offset);
        verify();
        assertTrue(site.execute("hub-verify-status", "vm1").toString().contains(file));
        site.killHub(false);
        site.startHub();
        assertArrayEquals(expected, site.read("vm1/V1"));
        verify();
        assertFalse(site.execute("hub-verify-status", "vm1").toString().contains(".map"));
    }

    @ParameterizedTest
    @CsvSource({"hub-recover, vm1/V1", "hub-test, vm1/V1@test"})
    void a_guest_on_the_hub_writes_beside_a_bad_block(String command, String export) throws IOException {
        source.kill();
        site.execute(command, "vm1", "at", "before");
        site.drive.spoil("vm1/V1.raw", BAD);
        try (BlockDevice disk = site.connect(export)) {
            byte[] data = bytes(512);
            disk.write(BAD + BLOCK, ByteBuffer.wrap(data), WriteFlag.DURABLE);
            assertArrayEquals(data, DiskModel.read(disk, BAD + BLOCK, 512));
            assertThrows(IOException.class, () -> DiskModel.read(disk, BAD, BLOCK));
        }
    }

    @Test
    void a_planned_failover_includes_the_repair_and_keeps_the_guest_fenced() throws IOException {
        site.drive.spoil("vm1/V1.raw", BAD);
        source.write("V1", BAD + 512, bytes(512));
        assertTrue(site.execute("hub-recover", "vm1").path("complete").asBoolean());
        assertThrows(IOException.class, () -> source.write("V1", 0, bytes(BLOCK)));
        assertArrayEquals(source.contents("V1"), site.read("vm1/V1"));
    }
}
