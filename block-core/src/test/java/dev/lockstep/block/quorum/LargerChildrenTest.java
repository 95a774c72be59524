package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.SimulatedChild.Kind.EXPORT;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import java.io.IOException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// A quorum of a file, and of block devices or exports that have become larger than the disk.
class LargerChildrenTest extends AdmissionFixture {
    private static final int LARGER = SIZE + 2 * BYTES;

    LargerChildrenTest() {
        namesState = false;
    }

    /// Uses and stops a quorum whose first child is a file, and returns that file.
    private SimulatedChild prepare(QuorumOptions options, Kind... kinds) throws IOException {
        SimulatedChild file = create(kinds);
        file.isResizable = true;
        start(options);
        write(0, 1);
        stop();
        return file;
    }

    private void enlargeFrom(int first) throws IOException {
        for (SimulatedChild child : children.subList(first, children.size())) {
            child.image.grow(LARGER);
        }
    }

    @ParameterizedTest
    @CsvSource({"EXPORT, true", "EXPORT, false", "DEVICE, true", "DEVICE, false"})
    void a_healthy_quorum_keeps_its_size(Kind kind, boolean crashes) throws IOException {
        SimulatedChild file = prepare(REPAIR, FILE, kind, kind);
        enlargeFrom(1);
        if (crashes) {
            start(REPAIR);
            write(0, 1);
            kill();
        }
        start(REPAIR);

        assertAllHave(0, 1);
        assertEquals(SIZE, quorum.size());
        assertEquals(SIZE, file.image.size());
    }

    @ParameterizedTest
    @CsvSource({"EXPORT, true", "EXPORT, false", "DEVICE, true", "DEVICE, false"})
    void an_added_range_has_checksums_at_once(Kind kind, boolean isOperators) throws IOException {
        SimulatedChild file = prepare(MIRROR, FILE, kind);
        enlargeFrom(1);
        children.getLast().image.rot(SIZE, data(7));
        start(MIRROR);
        finishUpkeep();
        if (isOperators) {
            quorum.prepareGrowth(LARGER, (_, _) -> {});
            quorum.resize(LARGER);
        } else {
            quorum.grow(LARGER);
        }
        assertEquals(0, quorum.uncheckedBytes().orElseThrow());
        quorum.write(SIZE, data(2).limit(512), WriteFlag.NONE);
        file.image.rot(SIZE, data(0));

        assertEquals(2, read(SIZE));
        assertAllHave(SIZE + BYTES, 0);
    }

    /// Returns the file of a quorum that another host has started without any state, and has written 2 beyond the
    /// recorded size.
    private SimulatedChild runWithoutFile(Kind kind) throws IOException {
        SimulatedChild file = prepare(REPAIR, FILE, kind, kind);
        enlargeFrom(1);
        file.drive.set(Fault.DEAD);
        host = "bravo";
        start(REPAIR);
        write(SIZE, 2);
        return file;
    }

    @ParameterizedTest
    @EnumSource(names = {"EXPORT", "DEVICE"})
    void a_server_that_has_started_without_the_file_takes_it_back_at_the_size_that_it_serves(Kind kind)
            throws IOException {
        runWithoutFile(kind).drive.set(Fault.NONE);
        assertAllHave(SIZE, 2);
        start(REPAIR);

        assertEquals(LARGER, quorum.size());
        assertEquals(2, read(SIZE));
    }

    @Test
    void the_writes_beyond_the_recorded_size_survive_a_restart_with_the_file() throws IOException {
        SimulatedChild file = runWithoutFile(EXPORT);
        stop();
        file.drive.set(Fault.NONE);
        start(REPAIR);

        assertEquals(2, read(SIZE));
        assertAllHave(SIZE, 2);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    @Slow
    void qcow2_does_not_show_the_former_data_of_the_surplus(boolean replaces) throws IOException {
        prepare(REPAIR, FILE, EXPORT, EXPORT);
        for (SimulatedChild child : children.subList(1, 3)) {
            child.image.grow(2 * SIZE);
            for (int at = SIZE; at < 2 * SIZE; at += BYTES) {
                child.image.rot(at, data(7));
            }
        }
        start(REPAIR);
        Qcow2Creator.create(new Gate(quorum), null, CreateOptions.of(4 * SIZE));
        try (var disk = Qcow2Device.open(new Gate(quorum), null, null, Qcow2Options.DEFAULTS, false)) {
            long end = 0;
            for (; quorum.size() == SIZE; end += BYTES) {
                disk.write(end, data(1), WriteFlag.NONE);
            }
            for (int index = 1; replaces && index < 3; index++) {
                SimulatedChild file = child(FILE, "new" + index);
                file.isResizable = true;
                quorum.replace("c" + index, file, Preparation.NONE, (_, _) -> {});
            }
            disk.write(end, data(1).limit(512), WriteFlag.DURABLE);

            assertArrayEquals(new byte[BYTES], DiskModel.read(disk, end + 512, BYTES));
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_servers_state_keeps_the_size_at_a_start_without_the_file(boolean isNamed) throws IOException {
        SimulatedChild file = prepare(REPAIR, FILE, EXPORT, EXPORT);
        enlargeFrom(1);
        namesState = isNamed;
        start(REPAIR);
        stop();
        file.drive.set(Fault.DEAD);
        start(REPAIR);

        assertEquals(SIZE, quorum.size());
    }

    @Test
    void the_disk_can_grow_while_its_only_file_is_out_of_reach() throws IOException {
        SimulatedChild file = prepare(REPAIR, FILE, EXPORT, EXPORT);
        enlargeFrom(1);
        start(REPAIR);
        file.drive.set(Fault.DEAD);
        start(REPAIR);

        quorum.resize(LARGER);
        write(SIZE, 3);
        stop();
        file.drive.set(Fault.NONE);
        start(REPAIR);

        assertAllHave(SIZE, 3);
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 1, 2})
    void one_larger_export_neither_changes_the_size_nor_stops_a_start_without_a_child(int absent) throws IOException {
        prepare(REPAIR, FILE, EXPORT, EXPORT);
        enlargeFrom(2);
        children.get(absent).drive.set(Fault.DEAD);
        start(REPAIR);
        write(FAR, 2);
        children.get(absent).drive.set(Fault.NONE);

        assertEquals(SIZE, quorum.size());
        assertAllHave(FAR, 2);
    }

    @ParameterizedTest
    @ValueSource(strings = {"served", "one served", "named", "fifo", "mirror"})
    void a_quorum_that_never_runs_without_a_state_keeps_its_size(String layout) throws IOException {
        namesState = layout.equals("named");
        QuorumOptions options =
                layout.equals("mirror") ? MIRROR : layout.equals("fifo") ? QuorumOptions.fifo(2) : REPAIR;
        switch (layout) {
            case "served" -> prepare(options, FILE, Kind.SERVED, Kind.SERVED);
            case "one served" -> prepare(options, FILE, Kind.SERVED, EXPORT);
            case "mirror" -> prepare(options, FILE, EXPORT);
            default -> prepare(options, FILE, EXPORT, EXPORT);
        }
        enlargeFrom(1);
        start(options);

        assertEquals(SIZE, quorum.size());
        assertFalse(quorum.growsWithStaleData());
    }
}
