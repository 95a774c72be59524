package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.SimulatedChild.Kind.EXPORT;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import java.io.IOException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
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
    void the_disk_does_not_shrink_when_the_only_state_returns(Kind kind, boolean restarts) throws IOException {
        SimulatedChild file = prepare(REPAIR, FILE, kind, kind);
        enlargeFrom(1);
        file.drive.set(Fault.DEAD);
        start(REPAIR);
        write(LARGER - BYTES, 2);
        if (restarts) {
            stop();
        }
        file.drive.set(Fault.NONE);
        if (restarts) {
            start(REPAIR);
        }

        assertEquals(LARGER, quorum.size());
        assertEquals(2, read(LARGER - BYTES));
        assertAllHave(LARGER - BYTES, 2);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_growth_that_the_only_state_has_missed_is_kept(boolean isByFormat) throws IOException {
        SimulatedChild file = prepare(REPAIR, FILE, EXPORT, EXPORT);
        start(REPAIR);
        for (int index = 1; index < 3; index++) {
            children.set(index, child(EXPORT, "larger" + index));
            children.get(index).image.grow(LARGER);
            quorum.replace("c" + index, children.get(index), Preparation.NONE, (_, _) -> {});
        }
        assertEquals(SIZE, quorum.size());
        file.drive.set(Fault.DEAD);
        write(FAR, 1);
        finishUpkeep();
        if (isByFormat) {
            quorum.grow(SIZE + BYTES);
        } else {
            quorum.resize(SIZE + BYTES);
        }
        write(SIZE, 2);
        stop();
        file.drive.set(Fault.NONE);
        start(REPAIR);

        assertEquals(LARGER, quorum.size());
        assertAllHave(SIZE, 2);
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
    }

    @Test
    void a_recorded_growth_holds_while_one_of_the_larger_children_is_absent() throws IOException {
        prepare(REPAIR, FILE, EXPORT, EXPORT);
        enlargeFrom(1);
        start(REPAIR);
        write(SIZE, 2);
        stop();
        children.getLast().drive.set(Fault.DEAD);
        start(REPAIR);

        assertEquals(2, read(SIZE));
    }
}
