package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.ChildStatus.State.DAMAGED;
import static dev.lockstep.block.quorum.ChildStatus.State.IN_SYNC;
import static dev.lockstep.block.quorum.ChildStatus.State.OFFLINE;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.EXPORT;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import dev.lockstep.block.quorum.state.HostStates;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// The admission of children that are blank, damaged or other disks.
class QuorumAdmissionTest extends AdmissionFixture {
    @ParameterizedTest
    @ValueSource(ints = {0, FAR})
    void blank_children_are_filled_and_never_outvote_a_disk(int offset) throws IOException {
        create(EXPORT, EXPORT, EXPORT);
        children.getLast().image.rot(offset, data(1));
        start(REPAIR);
        write(SIZE / 2, 2);
        write(FAR - BYTES, 2);

        assertEquals(1, read(offset));
        assertAllHave(offset, 1);
    }

    @ParameterizedTest
    @EnumSource
    void a_misspelt_name_changes_no_byte_of_a_nearly_equal_disk(Kind kind) throws IOException {
        SimulatedChild right = create(kind, FILE, FILE);
        start(REPAIR);
        write(0, 1);
        finishUpkeep();
        SimulatedChild other = child(kind, "other");
        other.image.rot(0, data(1));
        other.image.rot(FAR, data(9).limit(512));
        byte[] before = other.image.peek(0, SIZE);

        children.set(0, other);
        start(REPAIR);
        write(0, 2);
        assertEquals(0, quorum.verify(true, null, (_, _) -> {}));

        assertArrayEquals(before, other.image.peek(0, SIZE));
        assertTrue(quorum.status().getFirst().problem().contains("quorum replace --force other other"));
        children.set(0, right);
        start(REPAIR);
        assertAllHave(0, 2);
    }

    @Test
    void later_writes_do_not_explain_another_disk_under_the_same_name() throws IOException {
        SimulatedChild export = create(EXPORT, FILE, FILE);
        start(REPAIR);
        write(0, 1);
        write(FAR, 1);
        export.actual = child(EXPORT, "other");
        export.actual.image.rot(0, data(9));
        start(REPAIR);
        write(0, 3);
        start(REPAIR);
        finishUpkeep();

        assertEquals(List.of(OFFLINE, IN_SYNC, IN_SYNC), states());
        assertArrayEquals(data(9).array(), export.actual.image.peek(0, BYTES));
        export.actual = export;
        assertAllHave(0, 3);
    }

    @Test
    void an_export_that_returns_empty_is_filled_although_it_has_missed_the_recent_writes() throws IOException {
        SimulatedChild export = create(EXPORT, EXPORT);
        children.forEach(it -> it.image.rot(FAR, data(1)));
        start(MIRROR);
        finishUpkeep();
        export.drive.set(Fault.DEAD);
        write(0, 2);
        export.exchange();
        export.drive.set(Fault.NONE);
        export.reconnections.incrementAndGet();

        assertEquals(1, read(FAR));
        assertAllHave(FAR, 1);
    }

    @Test
    void rot_that_the_check_finds_serves_no_read_and_is_repaired() throws IOException {
        SimulatedChild export = create(EXPORT, FILE, FILE);
        start(REPAIR);
        write(0, 1);
        finishUpkeep();
        export.image.rot(FAR, data(9).limit(4096));

        start(QuorumOptions.fifo(2));
        assertEquals(List.of(DAMAGED, IN_SYNC, IN_SYNC), states());
        assertEquals(0, read(FAR));
        start(REPAIR);
        assertAllHave(FAR, 0);
    }

    @Test
    void equal_data_relates_two_exports_although_neither_is_current_there() throws IOException {
        create(EXPORT, EXPORT);
        start(REPAIR);
        write(0, 1);
        finishUpkeep();
        quorum.write(0, data(2), WriteFlag.NONE);
        children.getLast().drive.set(Fault.DEAD);
        assertThrows(BlockException.class, () -> quorum.write(0, data(3).limit(512), WriteFlag.NONE));
        children.getFirst().drive.set(Fault.DEAD);
        assertThrows(BlockException.class, () -> DiskModel.read(quorum, 0, BYTES));
        children.forEach(it -> it.drive.set(Fault.NONE));

        start(REPAIR);

        assertEquals(2, read(4096));
    }

    @Test
    void an_export_that_returns_while_no_other_child_answers_is_compared_again_later() throws IOException {
        SimulatedChild export = create(EXPORT, EXPORT);
        start(REPAIR);
        write(0, 1);
        finishUpkeep();
        quorum.write(0, data(2), WriteFlag.NONE);
        children.getLast().drive.set(Fault.DEAD);
        assertThrows(BlockException.class, () -> quorum.write(0, data(3).limit(512), WriteFlag.NONE));
        export.reconnections.incrementAndGet();
        assertThrows(BlockException.class, () -> read(0));
        quorum.verify(false, null, (_, _) -> {});

        children.getLast().drive.set(Fault.NONE);
        finishUpkeep();
        quorum.verify(true, null, (_, _) -> {});

        assertAllHave(0, 2);
    }

    @Test
    void a_reconnect_repeats_the_unflushed_writes() throws IOException {
        SimulatedChild export = create(EXPORT, FILE);
        start(MIRROR);
        finishUpkeep();
        quorum.write(0, data(1), WriteFlag.NONE);
        export.image.rot(4096, data(0));
        export.reconnections.incrementAndGet();
        quorum.flush();

        assertEquals(1, read(4096));
        assertAllHave(0, 1);
    }

    @Test
    void two_different_disks_become_a_mirror_only_with_a_choice() throws IOException {
        create(FILE, FILE).image.rot(0, data(1));
        children.getLast().image.rot(0, data(2));

        assertTrue(assertThrows(BlockException.class, () -> start(MIRROR))
                .getMessage()
                .contains("--prefer"));
        preferred = "c1";
        start(MIRROR);
        assertAllHave(0, 2);
    }

    @Test
    void the_writes_of_a_client_do_not_explain_the_differences_of_a_misnamed_clone() throws IOException {
        create(FILE, FILE, FILE);
        start(REPAIR);
        write(0, 1);
        SimulatedChild clone = child(EXPORT, "other");
        clone.image.rot(0, data(1));
        clone.image.rot(FAR, data(9));

        children.set(0, clone);
        start(REPAIR);
        write(FAR, 2);
        finishUpkeep();
        assertArrayEquals(data(9).array(), clone.image.peek(FAR, BYTES));
    }

    @Test
    void two_exports_with_the_recent_writes_outvote_the_rot_of_a_known_file() throws IOException {
        SimulatedChild file = create(FILE, EXPORT, EXPORT);
        start(REPAIR);
        write(0, 1);
        finishUpkeep();
        file.image.rot(BYTES, data(9));

        start(REPAIR);

        assertEquals(0, read(BYTES));
        assertAllHave(BYTES, 0);
    }

    @Test
    void a_little_data_that_shares_nothing_with_the_quorum_is_not_rot() throws IOException {
        SimulatedChild other = create(FILE, FILE, FILE);
        children.forEach(it -> it.image.rot(0, data(1).limit(1024)));
        other.image.rot(0, data(9).limit(1024));
        start(REPAIR);
        finishUpkeep();

        assertEquals(List.of(OFFLINE, IN_SYNC, IN_SYNC), states());
        assertEquals(9, other.image.peek(0, 1)[0]);
    }

    private void startWithoutState(QuorumOptions options) throws BlockException {
        stop();
        quorum = SimulatedChild.quorum(QuorumSettings.withoutState(options), children);
    }

    @Test
    void a_blank_majority_needs_a_state() throws IOException {
        create(EXPORT, EXPORT, EXPORT).image.rot(BYTES, data(1));

        var refusal = assertThrows(BlockException.class, () -> startWithoutState(REPAIR));
        assertTrue(refusal.getMessage().contains("Name a file with the option `state`"), refusal.getMessage());
        start(REPAIR);
        assertAllHave(BYTES, 1);
    }

    @Test
    void a_majority_that_a_release_has_partly_filled_does_not_outvote_the_disk() throws IOException {
        create(EXPORT, EXPORT, EXPORT);
        children.forEach(it -> it.image.rot(BYTES, data(1)));
        children.getFirst().image.rot(FAR, data(2));
        children.subList(1, 3).forEach(it -> it.image.rot(0, US_ASCII.encode("Lockstep: incomplete quorum child 0")));
        start(REPAIR);

        assertAllHave(FAR, 2);
    }

    @Test
    void children_of_two_quorums_are_reported_as_misnamed() throws IOException {
        create(FILE, FILE, FILE, FILE);
        var settings = new QuorumSettings(
                MIRROR, true, true, Duration.ofMinutes(1), true, null, null, new HostStates(List.of()));
        for (int first : List.of(0, 2)) {
            quorum = SimulatedChild.quorum(settings, children.subList(first, first + 2));
            write(0, first + 1);
            stop();
        }

        var failure = assertThrows(BlockException.class, () -> SimulatedChild.quorum(settings, children.subList(1, 3)));

        assertTrue(failure.getMessage().contains("different quorums. Check their names"), failure.getMessage());
    }

    @ParameterizedTest
    @CsvSource({"0x55aa, 9", "0, 0"})
    void a_single_sector_beside_empty_children_is_outvoted_unless_it_is_a_partition_table(short signature, int expected)
            throws IOException {
        create(FILE, FILE, FILE).image.rot(0, data(9).putShort(510, signature).limit(512));
        start(REPAIR);
        finishUpkeep();

        assertEquals(expected, read(0));
        children.forEach(it -> assertEquals(expected, it.image.peek(0, 1)[0]));
    }

    @Test
    void an_export_without_an_identity_keeps_its_unique_writes_at_a_new_address() throws IOException {
        SimulatedChild file = create(FILE, EXPORT);
        start(MIRROR);
        write(0, 1);
        file.drive.set(Fault.DEAD);
        write(FAR, 2);
        stop();
        file.drive.set(Fault.NONE);
        SimulatedChild renamed = child(EXPORT, "renamed");
        renamed.image.rot(0, ByteBuffer.wrap(children.getLast().image.peek(0, SIZE)));
        children.set(1, renamed);
        start(MIRROR);

        assertEquals(2, read(FAR));
        assertAllHave(FAR, 2);
    }

    @Test
    void an_outdated_child_catches_up_while_one_of_two_current_children_is_away() throws IOException {
        SimulatedChild outdated = create(FILE, FILE, FILE);
        start(REPAIR);
        outdated.drive.set(Fault.DEAD);
        write(0, 1);
        stop();
        outdated.drive.set(Fault.NONE);
        children.getLast().drive.set(Fault.DEAD);
        start(REPAIR);
        finishUpkeep();

        assertEquals(List.of(IN_SYNC, IN_SYNC, OFFLINE), states());
        assertEquals(1, outdated.image.peek(0, 1)[0]);
    }

    @ParameterizedTest
    @CsvSource({"true, true", "true, false", "false, false"})
    void a_restart_writes_again_only_what_a_failed_flush_has_left_in_a_cache(boolean failsFlush, boolean isKilled)
            throws IOException {
        SimulatedChild export = create(EXPORT, FILE, FILE);
        namesState = false;
        start(REPAIR);
        write(0, 1);
        quorum.write(FAR, data(2), WriteFlag.NONE);
        export.failsFlush = failsFlush;
        export.isCutOff = !failsFlush;
        quorum.flush();
        if (isKilled) {
            kill();
        }
        stop();
        export.failsFlush = false;
        export.isCutOff = false;

        start(REPAIR);

        assertAllHave(FAR, 2);
        assertEquals(failsFlush, quorum.status().getFirst().repairedBytes() >= BYTES);
    }
}
