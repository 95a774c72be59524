package dev.lockstep.block.replication;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests what a secondary with two disks keeps through a restart, and which commands may discard it.
class SecondaryRestartTest {
    private static final int OF_GUEST = 0;
    private static final int OF_PRIMARY = 64 << 10;
    private static final int UNUSED = 128 << 10;

    private final Random random = new Random(Seeds.get());
    private ColoHost host = new ColoHost();

    @BeforeEach
    void start() throws BlockException {
        host = new ColoHost();
        host.openSecondary(2);
        host.replication.start(Mode.SECONDARY, false);
        for (int disk = 0; disk < 2; disk++) {
            write(host.guests.get(disk), OF_GUEST);
            write(host.targets.get(disk), OF_PRIMARY);
        }
    }

    private static void write(Gate disk, int offset) throws BlockException {
        disk.write(offset, ByteBuffer.allocate(512).put(0, (byte) 1), Set.of(WriteFlag.FUA));
    }

    private void restart() throws BlockException {
        host.shutDown(random);
        host.repairDrives();
        host.openSecondary(2);
    }

    private void assertFailoverKeepsTheGuestsView(boolean force) throws BlockException {
        host.replication.stop(true, force);
        host.awaitCommits();
        for (Gate target : host.targets) {
            assertEquals(1, DiskModel.read(target, OF_GUEST, 1)[0]);
            assertEquals(0, DiskModel.read(target, OF_PRIMARY, 1)[0]);
        }
    }

    private void assertNothingEmptiesTheDisks() {
        assertThrows(BlockException.class, host.replication::checkpoint);
        assertThrows(BlockException.class, () -> host.replication.stop(false, false));
        assertThrows(BlockException.class, () -> host.replication.start(Mode.SECONDARY, false));
    }

    private void shutDownBeforeTheCommitEnds() throws BlockException {
        host.drive("disk0").drive().set(Fault.FAILS_WRITES);
        host.replication.stop(true, false);
        host.awaitCommits();
        host.shutDown(random);
        host.repairDrives();
    }

    @Test
    @Slow
    void a_failover_survives_a_power_cut_at_every_step() throws BlockException {
        boolean wasCut = true;
        for (int steps = 0; wasCut; steps++) {
            start();
            host.power.set(steps);
            boolean returned = true;
            try {
                host.replication.stop(true, false);
            } catch (BlockException _) {
                returned = false;
            }
            host.awaitCommits();
            wasCut = host.power.get() < 0;
            restart();
            assertTrue(!returned || host.stages().stream().allMatch(Stage::isPromoted));
            if (host.stages().contains(Stage.NO_CHECKPOINT)) {
                assertFalse(host.stages().stream().anyMatch(Stage::isPromoted));
            } else {
                assertFailoverKeepsTheGuestsView(false);
            }
        }
    }

    @Test
    void after_a_missed_write_all_disks_keep_their_checkpoint_through_a_power_cut() throws BlockException {
        host.drive("disk1").drive().set(Fault.FULL);
        assertThrows(BlockException.class, () -> write(host.targets.getLast(), UNUSED));
        assertNothingEmptiesTheDisks();
        host.power.set(-1);
        restart();
        assertNothingEmptiesTheDisks();
        assertThrows(BlockException.class, () -> write(host.targets.getFirst(), UNUSED));
        assertFailoverKeepsTheGuestsView(false);
    }

    @ParameterizedTest
    @ValueSource(strings = {"hidden1", "active1"})
    void a_checkpoint_on_a_full_drive_keeps_the_last_one(String image) throws BlockException {
        Node replica = Objects.requireNonNull(host.graph.node("replica1"));
        ((Secondary) ((ReplicationDevice) replica.bare()).role())
                .images()
                .hidden()
                .flush();
        write(host.targets.getLast(), UNUSED);
        host.guests.getLast().write(UNUSED, ByteBuffer.allocate(512), WriteFlag.NONE);
        host.drive(image).drive().set(Fault.FULL_COPY_ON_WRITE);
        assertThrows(BlockException.class, host.replication::checkpoint);
        host.repairDrives();
        assertFailoverKeepsTheGuestsView(false);
    }

    @Test
    void a_checkpoint_frees_the_space_of_the_before_images() throws BlockException {
        long before = host.drive("hidden1").allocatedBytes();
        host.replication.checkpoint();
        assertTrue(host.drive("hidden1").allocatedBytes() <= before - (64 << 10));
    }

    @Test
    void a_checkpoint_writes_nothing_to_the_hidden_disk() throws BlockException {
        host.drive("hidden1").drive().set(Fault.FULL_COPY_ON_WRITE);
        host.replication.checkpoint();
        assertEquals(List.of(Stage.RUNNING, Stage.RUNNING), host.stages());
        host.repairDrives();
        assertFailoverShowsTheNewCheckpoint();
    }

    @Test
    void a_checkpoint_detects_a_hidden_disk_that_cannot_be_synced() throws BlockException {
        host.drive("hidden1").drive().set(Fault.FAILS_FLUSH);
        host.replication.checkpoint();
        assertEquals(List.of(Stage.FAILED, Stage.FAILED), host.stages());
        assertNothingEmptiesTheDisks();
        for (Gate guest : host.guests) {
            assertEquals(1, DiskModel.read(guest, OF_PRIMARY, 1)[0]);
        }
    }

    private void assertFailoverShowsTheNewCheckpoint() throws BlockException {
        host.replication.stop(true, false);
        host.power.set(-1);
        restart();
        for (Gate guest : host.guests) {
            assertEquals(0, DiskModel.read(guest, OF_GUEST, 1)[0]);
            assertEquals(1, DiskModel.read(guest, OF_PRIMARY, 1)[0]);
        }
    }

    @Test
    void storing_a_failover_needs_no_free_space() throws BlockException {
        restart();
        host.drives.values().forEach(file -> file.drive().set(Fault.FULL));
        host.replication.stop(true, false);
        host.power.set(-1);
        restart();
        assertTrue(host.stages().stream().allMatch(Stage::isPromoted));
        assertFailoverKeepsTheGuestsView(false);
    }

    @Test
    void a_write_to_a_suspended_target_ends_its_checkpoint() throws BlockException {
        restart();
        write(host.targets.getFirst(), UNUSED);
        restart();
        assertEquals(List.of(Stage.NO_CHECKPOINT, Stage.SUSPENDED), host.stages());
        assertThrows(BlockException.class, () -> host.replication.stop(true, false));
        host.replication.start(Mode.SECONDARY, false);
        assertEquals(1, DiskModel.read(host.guests.getFirst(), UNUSED, 1)[0]);
    }

    @Test
    void a_start_keeps_the_guests_writes_since_a_stop() throws BlockException {
        host.replication.stop(false, false);
        write(host.guests.getFirst(), UNUSED);
        assertThrows(BlockException.class, () -> host.replication.start(Mode.SECONDARY, false));
        restart();
        assertNothingEmptiesTheDisks();
        host.replication.stop(true, true);
        assertEquals(1, DiskModel.read(host.guests.getFirst(), UNUSED, 1)[0]);
    }

    @ParameterizedTest
    @ValueSource(strings = {"new active", "new hidden", "foreign", "swapped", "stale", "target"})
    void images_that_do_not_belong_together_are_neither_committed_nor_emptied(String mistake) throws BlockException {
        SimulatedFile stale = host.drive("active0").copy();
        shutDownBeforeTheCommitEnds();
        Map<String, SimulatedFile> right = Map.copyOf(host.drives);
        switch (mistake) {
            case "new active" -> host.drives.remove("active0");
            case "new hidden" -> host.drives.remove("hidden0");
            case "foreign" -> host.drives.put("hidden0", host.drive("hidden1").copy());
            case "swapped" ->
                host.drives.putAll(Map.of("active0", host.drive("hidden0"), "hidden0", host.drive("active0")));
            case "stale" -> host.drives.put("active0", stale);
            default -> host.targetName = "other.raw";
        }
        host.openSecondary(2);
        assertEquals(Stage.UNKNOWN, host.stages().getFirst());
        assertNothingEmptiesTheDisks();
        assertThrows(BlockException.class, () -> host.replication.stop(true, false));
        host.drives.putAll(right);
        host.targetName = "moved/secondary.raw";
        restart();
        assertFailoverKeepsTheGuestsView(false);
    }

    /// The offsets are those of the extension's type and of its stage.
    @ParameterizedTest
    @ValueSource(ints = {0, 8})
    void writes_with_a_missing_or_damaged_record_are_committed_by_force(int offset) throws BlockException {
        shutDownBeforeTheCommitEnds();
        SimulatedFile active = host.drive("active0");
        long start = new String(DiskModel.read(active, 0, 512), StandardCharsets.ISO_8859_1).indexOf("LSco");
        active.write(start + offset, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
        host.openSecondary(2);
        assertNothingEmptiesTheDisks();
        assertFailoverKeepsTheGuestsView(true);
    }

    /// Clears the autoclear bits, as QEMU does when it opens an image for writing.
    private void openWithAnotherProgram(String image) throws BlockException {
        host.drive(image).write(88, ByteBuffer.allocate(Long.BYTES), Set.of(WriteFlag.FUA));
    }

    @ParameterizedTest
    @CsvSource({"active0, false", "hidden0, false", "active0, true"})
    void images_that_another_program_has_opened_are_committed_only_by_force(String image, boolean failedOver)
            throws BlockException {
        if (failedOver) {
            shutDownBeforeTheCommitEnds();
        } else {
            host.shutDown(random);
        }
        openWithAnotherProgram(image);
        host.openSecondary(2);
        restart();
        assertEquals(Stage.UNKNOWN, host.stages().getFirst());
        assertTrue(String.valueOf(host.replication.problem()).contains("another program"));
        assertNothingEmptiesTheDisks();
        assertThrows(BlockException.class, () -> host.replication.stop(true, false));
        assertFailoverKeepsTheGuestsView(true);
        restart();
        assertEquals(List.of(Stage.COMMITTED, Stage.COMMITTED), host.stages());
    }

    @ParameterizedTest
    @CsvSource({"false, NO_CHECKPOINT", "true, COMMITTED"})
    void empty_images_that_another_program_has_opened_are_no_checkpoint(boolean failedOver, Stage expected)
            throws BlockException {
        host.replication.checkpoint();
        if (failedOver) {
            host.replication.stop(true, false);
            host.awaitCommits();
        }
        host.shutDown(random);
        openWithAnotherProgram("active0");
        host.openSecondary(2);
        assertEquals(expected, host.stages().getFirst());
        host.replication.start(Mode.SECONDARY, false);
        restart();
        assertEquals(List.of(Stage.SUSPENDED, Stage.SUSPENDED), host.stages());
    }

    @Test
    void a_committed_survivor_becomes_a_secondary_again_unless_its_guest_has_continued() throws BlockException {
        assertFailoverKeepsTheGuestsView(false);
        restart();
        write(host.guests.getFirst(), UNUSED);
        assertEquals(1, DiskModel.read(host.targets.getFirst(), UNUSED, 1)[0]);
        assertThrows(BlockException.class, () -> host.replication.start(Mode.SECONDARY, false));
        restart();
        host.replication.start(Mode.SECONDARY, false);
        write(host.targets.getFirst(), OF_PRIMARY);
        write(host.guests.getLast(), UNUSED);
        assertEquals(0, DiskModel.read(host.targets.getLast(), UNUSED, 1)[0]);
        assertFailoverKeepsTheGuestsView(false);
        restart();
    }

    @Test
    void a_hidden_disk_that_stores_no_stage_keeps_its_checkpoint() throws BlockException {
        host = new ColoHost();
        host.format = "qed";
        host.openSecondary(2);
        host.replication.start(Mode.SECONDARY, false);
        for (Gate target : host.targets) {
            write(target, OF_GUEST);
        }
        host.replication.checkpoint();
        write(host.targets.getFirst(), OF_PRIMARY);
        shutDownBeforeTheCommitEnds();
        host.openSecondary(2);
        assertNothingEmptiesTheDisks();
        assertFailoverKeepsTheGuestsView(true);
        assertEquals(1, DiskModel.read(host.guests.getLast(), OF_GUEST, 1)[0]);
    }

    @Test
    void only_committed_images_may_be_created_again() throws BlockException {
        shutDownBeforeTheCommitEnds();
        for (String image : List.of("active", "hidden")) {
            assertThrows(BlockException.class, () -> UncommittedWrites.requireNone(new Gate(host.drive(image + 0))));
            UncommittedWrites.requireNone(new Gate(host.drive(image + 1)));
        }
    }
}
