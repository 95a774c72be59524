package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.ChildStatus.State.IN_SYNC;
import static dev.lockstep.block.quorum.ChildStatus.State.OFFLINE;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.EXPORT;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.CancellationException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Requests that arrive while a child is being compared.
class UnprovenChildTest extends AdmissionFixture {
    @ParameterizedTest
    @CsvSource({"false,false,false", "false,true,true", "true,false,true", "true,true,false"})
    void a_request_that_meets_a_difference_keeps_all_writes_from_a_clone(
            boolean isFirstStart, boolean reads, boolean restarts) throws IOException {
        SimulatedChild clone = create(EXPORT, FILE, FILE);
        children.forEach(it -> it.image.rot(0, data(1)));
        if (!isFirstStart) {
            start(REPAIR);
            write(0, 2);
            finishUpkeep();
        }
        clone.image.rot(FAR, data(9));
        byte[] before = clone.image.peek(0, SIZE);
        start(REPAIR);

        if (reads) {
            assertEquals(0, read(FAR));
        } else {
            quorum.write(FAR, data(3).limit(100), WriteFlag.NONE);
        }
        write(0, 3);
        write(FAR, 3);
        if (restarts) {
            crash();
            start(REPAIR);
        }
        finishUpkeep();

        assertEquals(List.of(OFFLINE, IN_SYNC, IN_SYNC), states());
        assertArrayEquals(before, clone.image.peek(0, SIZE));
    }

    @ParameterizedTest
    @ValueSource(ints = {2, 3})
    void rot_that_a_write_meets_during_the_comparison_is_repaired(int threshold) throws IOException {
        var options = new QuorumOptions(threshold, QuorumOptions.ReadPattern.QUORUM, true);
        SimulatedChild rotten = create(EXPORT, FILE, FILE);
        start(options);
        write(0, 1);
        finishUpkeep();
        rotten.image.rot(FAR, data(9).limit(512));
        start(options);

        write(FAR, 2);
        write(FAR - BYTES, 3);

        assertAllHave(FAR, 2);
        start(options);
        assertAllHave(FAR - BYTES, 3);
    }

    /// Lets the first child reconnect with a rotten sector, so that it misses a write to offset 0.
    private void withholdWrite(QuorumOptions options) throws BlockException {
        start(options);
        write(0, 1);
        write(BYTES, 1);
        finishUpkeep();
        children.getFirst().image.rot(2 * BYTES, data(9).limit(512));
        children.getFirst().reconnections.incrementAndGet();
        write(0, 2);
        assertEquals(1, children.getFirst().image.peek(0, 1)[0]);
        assertTrue(quorum.status().getFirst().problem().contains("keep the server running"));
    }

    @Test
    void withheld_writes_do_not_count_against_another_child_that_reconnects() throws IOException {
        create(EXPORT, EXPORT);
        withholdWrite(MIRROR);

        children.getLast().reconnections.incrementAndGet();

        assertEquals(2, read(0));
        finishUpkeep();
        assertEquals(2, children.getFirst().image.peek(0, 1)[0]);
    }

    @Test
    void withheld_writes_let_a_stop_finish_the_comparison() throws IOException {
        create(EXPORT, FILE, FILE);
        withholdWrite(REPAIR);
        children.getFirst().image.rot(FAR, data(9).limit(512));
        write(FAR, 3);

        start(REPAIR);

        assertAllHave(0, 2);
    }

    @Test
    void a_crash_does_not_explain_the_rest_of_a_clone_whose_first_difference_is_one_sector() throws IOException {
        SimulatedChild clone = create(EXPORT, FILE, FILE);
        withholdWrite(REPAIR);
        clone.image.rot(FAR, data(9));
        write(FAR - BYTES, 3);
        requestsLeft.set(-1);
        crash();
        requestsLeft.set(Long.MAX_VALUE);

        start(REPAIR);
        finishUpkeep();

        assertEquals(List.of(OFFLINE, IN_SYNC, IN_SYNC), states());
        assertEquals(9, clone.image.peek(FAR, 1)[0]);
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void withheld_writes_in_very_many_places_neither_add_nor_hide_differences(boolean isClone) throws IOException {
        SimulatedChild doubtful = create(EXPORT, FILE, FILE);
        for (SimulatedChild child : children) {
            child.image.resize(2 * SIZE);
        }
        withholdWrite(REPAIR);
        doubtful.image.rot(SIZE + SIZE / 5 - BYTES, data(isClone ? 9 : 0));

        for (int run = 0; run < 1800; run++) {
            quorum.write(SIZE + run * 1024L, data(3).limit(512), WriteFlag.NONE);
        }
        finishUpkeep();

        assertEquals(List.of(isClone ? OFFLINE : IN_SYNC, IN_SYNC, IN_SYNC), states());
    }

    @Test
    void withheld_writes_are_remembered_when_a_waiting_clone_is_admitted() throws IOException {
        SimulatedChild clone = create(EXPORT, FILE, FILE);
        for (SimulatedChild child : children) {
            child.image.resize(2 * SIZE);
            child.image.rot(FAR, data(1));
            child.image.rot(0, data(child.equals(clone) ? 9 : 1).limit(4096));
        }
        clone.image.rot(2 * SIZE - BYTES, data(9));
        start(REPAIR);
        write(BYTES, 2);
        assertEquals(OFFLINE, states().getFirst());
        assertThrows(
                CancellationException.class,
                () -> quorum.verify(false, null, (_, _) -> {
                    if (states().getFirst() != OFFLINE) {
                        throw new CancellationException();
                    }
                }));

        write(2 * SIZE - BYTES, 2);
        crash();
        start(REPAIR);
        finishUpkeep();

        assertEquals(9, clone.image.peek(2 * SIZE - BYTES, 1)[0]);
    }

    @Test
    void withheld_writes_include_the_zeroes_of_a_growth() throws IOException {
        SimulatedChild doubtful = create(EXPORT, FILE, FILE);
        doubtful.image.resize(SIZE + BYTES);
        doubtful.image.rot(SIZE, data(9));
        withholdWrite(REPAIR);

        quorum.grow(SIZE + BYTES);

        assertEquals(9, doubtful.image.peek(SIZE, 1)[0]);
        assertAllHave(SIZE, 0);
    }

    @Test
    void a_write_changes_neither_of_two_disks_that_turn_out_to_differ() throws IOException {
        create(EXPORT, EXPORT).image.rot(FAR, data(8));
        children.getLast().image.rot(FAR, data(9));
        children.forEach(it -> it.image.rot(0, data(1)));
        start(MIRROR);

        assertThrows(BlockException.class, () -> quorum.write(FAR, data(2).limit(512), WriteFlag.NONE));

        assertEquals(8, children.getFirst().image.peek(FAR, 1)[0]);
        finishUpkeep();
        assertTrue(quorum.status().getLast().problem().contains("--prefer c1"));
        preferred = "c1";
        start(MIRROR);
        quorum.replace("c0", children.getFirst(), (_, _) -> {});
        assertAllHave(FAR, 9);
    }

    @Test
    void a_read_does_not_repair_a_clone_before_it_has_been_compared() throws IOException {
        SimulatedChild clone = create(EXPORT, EXPORT, EXPORT);
        children.forEach(it -> it.image.rot(0, data(1)));
        clone.image.rot(FAR, data(9));
        start(REPAIR);

        assertArrayEquals(new byte[BYTES], DiskModel.read(quorum, FAR, BYTES));
        finishUpkeep();

        assertEquals(List.of(OFFLINE, IN_SYNC, IN_SYNC), states());
        assertArrayEquals(data(9).array(), clone.image.peek(FAR, BYTES));
    }

    @Test
    void a_close_makes_the_repair_that_a_read_has_postponed() throws IOException {
        SimulatedChild rotten = create(EXPORT, EXPORT, EXPORT);
        children.forEach(it -> it.image.rot(0, data(1)));
        rotten.image.rot(FAR, data(9).limit(512));
        start(REPAIR);

        assertEquals(0, read(FAR));
        stop();

        assertArrayEquals(new byte[BYTES], rotten.image.peek(FAR, BYTES));
    }
}
