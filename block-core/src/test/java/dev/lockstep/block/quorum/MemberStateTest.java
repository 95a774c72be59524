package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.ChildStatus.State.DAMAGED;
import static dev.lockstep.block.quorum.ChildStatus.State.FAILED;
import static dev.lockstep.block.quorum.ChildStatus.State.IN_SYNC;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.EXPORT;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.SERVED;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import dev.lockstep.block.quorum.state.HostStates;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// A quorum whose children each carry the state, as they do without the option `state`.
class MemberStateTest extends AdmissionFixture {
    private static final QuorumOptions VOTING_MIRROR = QuorumOptions.voting(1);

    /// An offset that the check does not read, unless it was written recently.
    private static final int UNSAMPLED = (1 << 20) + (800 << 10);

    private long clock;

    MemberStateTest() {
        namesState = false;
    }

    private void touch(SimulatedChild child) throws IOException {
        Files.setLastModifiedTime(child.path, FileTime.fromMillis(++clock));
    }

    private void assertRules(String expected) {
        assertEquals(
                expected, quorum.status().stream().map(ChildStatus::admission).collect(Collectors.joining(" ")));
    }

    private void startAndWrite(QuorumOptions options, Kind... kinds) throws IOException {
        create(kinds);
        start(options);
        write(0, 1);
        write(FAR, 1);
    }

    /// Lets a child miss a write of 2 at [#UNSAMPLED], and stops the quorum.
    private void outdate(SimulatedChild child) throws IOException {
        child.drive.set(Fault.DEAD);
        write(UNSAMPLED, 2);
        stop();
        child.drive.set(Fault.NONE);
    }

    @ParameterizedTest
    @CsvSource({
        "touch, 1, changed unchanged",
        "touch, 2, copied-set copied-set",
        "cp -r, 1, changed unchanged",
        "cp -r, 2, copied-set copied-set",
        "cp -a, 1, unchanged unchanged",
        "cp -a, 2, unchanged unchanged"
    })
    void administration_of_the_only_current_child_needs_no_choice(String command, int count, String rules)
            throws IOException {
        startAndWrite(VOTING_MIRROR, FILE, SERVED);
        start(VOTING_MIRROR);
        stop();
        children.getLast().drive.set(Fault.DEAD);
        start(VOTING_MIRROR);
        outdate(children.getLast());
        for (SimulatedChild child : children.subList(0, count)) {
            if (command.startsWith("cp")) {
                child.copyFile();
            }
            if (!command.equals("cp -a")) {
                touch(child);
            }
        }
        start(VOTING_MIRROR);

        assertRules(rules);
        assertEquals(2, read(UNSAMPLED));
        assertAllHave(UNSAMPLED, 2);
    }

    @Test
    void a_touched_child_of_a_mirror_receives_the_writes_that_it_misses_before_its_comparison() throws IOException {
        startAndWrite(VOTING_MIRROR, FILE, SERVED);
        stop();
        touch(children.getFirst());
        start(VOTING_MIRROR);
        outdate(children.getFirst());
        start(VOTING_MIRROR);

        assertAllHave(UNSAMPLED, 2);
    }

    @Test
    void a_mirror_keeps_what_another_program_has_written_to_a_child() throws IOException {
        startAndWrite(VOTING_MIRROR, FILE, SERVED);
        stop();
        children.getFirst().image.rot(UNSAMPLED, data(9));
        touch(children.getFirst());
        start(VOTING_MIRROR);

        assertEquals(BYTES, quorum.verify(true, null, (_, _) -> {}));
        assertEquals(9, children.getFirst().image.peek(UNSAMPLED, 1)[0]);
    }

    /// Writes 2 at [#UNSAMPLED], crashes, and stops the next run before it has reconciled that region.
    private void crashWhileWriting(QuorumOptions options, Kind... kinds) throws IOException {
        startAndWrite(options, kinds);
        write(UNSAMPLED, 2);
        kill();
        start(options);
        stop();
    }

    @ParameterizedTest
    @CsvSource({"true, false", "false, false", "true, true", "false, true"})
    void a_touched_majority_outvotes_rot_in_a_region_that_was_marked_at_a_crash(boolean votes, boolean crashesAgain)
            throws IOException {
        QuorumOptions options = votes ? REPAIR : QuorumOptions.fifo(2);
        crashWhileWriting(options, FILE, SERVED, SERVED);
        children.getFirst().image.rot(UNSAMPLED, data(9));
        // An interrupted write elsewhere in the region has reached only one of the majority.
        children.get(1).image.rot(UNSAMPLED + BYTES, data(3));
        touch(children.get(1));
        touch(children.get(2));
        start(options);
        assertRules("unchanged changed changed");
        if (crashesAgain) {
            kill();
            start(options);
        }

        assertAllHave(UNSAMPLED, 2);
        assertAllHave(UNSAMPLED + BYTES, 0);
    }

    @Test
    void a_touched_child_of_a_mirror_does_not_decide_a_region_that_was_marked_at_a_crash() throws IOException {
        crashWhileWriting(VOTING_MIRROR, FILE, SERVED);
        children.getFirst().image.rot(UNSAMPLED, data(9));
        touch(children.getFirst());
        start(VOTING_MIRROR);

        assertEquals(2, read(UNSAMPLED));
        assertAllHave(UNSAMPLED, 2);
    }

    @ParameterizedTest
    @CsvSource({"1, 0, true", "1, 0, false", "2, 1, true", "2, 1, false", "3, 2, true"})
    void a_touched_majority_does_not_undo_a_write_that_it_has_missed_before_a_crash(
            int threshold, int replicas, boolean votes) throws IOException {
        QuorumOptions options =
                votes ? new QuorumOptions(threshold, ReadPattern.QUORUM, true) : QuorumOptions.fifo(threshold);
        namesState = replicas > 0;
        create(FILE, SERVED, SERVED);
        for (int index = 0; index < replicas; index++) {
            create(EXPORT);
            children.getLast().isWriteOnly = true;
        }
        startAndWrite(options);
        stop();
        List<SimulatedChild> majority = children.subList(1, 3);
        for (SimulatedChild child : majority) {
            touch(child);
        }
        start(options);
        write(UNSAMPLED + BYTES, 1);
        majority.forEach(it -> it.drive.set(Fault.DEAD));
        write(UNSAMPLED, 2);
        kill();
        majority.forEach(it -> it.drive.set(Fault.NONE));
        start(options);
        finishUpkeep();

        children.forEach(it -> assertEquals(2, it.image.peek(UNSAMPLED, 1)[0]));
    }

    @ParameterizedTest
    @CsvSource({"3, true, false", "3, false, false", "4, true, false", "3, true, true"})
    void a_blank_child_does_not_confirm_a_touched_one_that_has_missed_a_write_before_a_crash(
            int count, boolean votes, boolean losesCurrent) throws IOException {
        int threshold = count / 2 + 1;
        QuorumOptions options =
                votes ? new QuorumOptions(threshold, ReadPattern.QUORUM, true) : QuorumOptions.fifo(threshold);
        namesState = true;
        startAndWrite(options, Collections.nCopies(count, FILE).toArray(Kind[]::new));
        stop();
        SimulatedChild touched = children.getLast();
        touch(touched);
        start(options);
        write(UNSAMPLED + BYTES, 1);
        touched.drive.set(Fault.DEAD);
        write(UNSAMPLED, 2);
        kill();
        touched.drive.set(Fault.NONE);
        for (SimulatedChild child : children.subList(count - threshold, count - 1)) {
            child.exchange();
            touch(child);
        }
        start(options);
        if (losesCurrent) {
            children.getFirst().drive.set(Fault.DEAD);
            assertThrows(BlockException.class, () -> read(UNSAMPLED));
            finishUpkeep();
            children.getFirst().drive.set(Fault.NONE);
        }

        assertAllHave(UNSAMPLED, 2);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_new_address_beside_a_dead_file_is_compared_and_taken_back(boolean differs) throws IOException {
        QuorumOptions fifo = QuorumOptions.fifo(2);
        startAndWrite(fifo, FILE, FILE, EXPORT);
        stop();
        children.getFirst().drive.set(Fault.DEAD);
        SimulatedChild moved = child(EXPORT, "moved");
        moved.actual = children.set(2, moved);
        moved.actual.image.rot(UNSAMPLED, data(differs ? 2 : 0).limit(512));
        start(fifo);

        assertEquals(1, read(FAR));
        write(0, 3);
        finishUpkeep();
        assertEquals(3, read(0));
        assertEquals(0, read(UNSAMPLED));
        assertEquals(List.of(IN_SYNC, IN_SYNC), states().subList(1, 3));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_only_current_child_of_a_blank_disk_can_be_touched(boolean isOtherFilledInPart) throws IOException {
        SimulatedChild current = create(FILE, FILE);
        start(MIRROR);
        if (isOtherFilledInPart) {
            children.getLast().drive.set(Fault.DEAD);
            quorum.zero(0, BYTES, WriteFlag.UNMAP);
            stop();
            children.getLast().drive.set(Fault.NONE);
        } else {
            stop();
            children.getLast().exchange();
            touch(children.getLast());
            start(MIRROR);
            stop();
        }
        touch(current);
        start(MIRROR);

        assertEquals(0, read(0));
        assertAllHave(0, 0);
    }

    @Test
    void wiped_children_do_not_start_without_the_child_that_has_the_data() throws IOException {
        startAndWrite(REPAIR, FILE, SERVED, SERVED);
        stop();
        children.getFirst().drive.set(Fault.DEAD);
        for (SimulatedChild child : children.subList(1, 3)) {
            child.image.erase();
            touch(child);
        }

        assertRefused(REPAIR, "incomplete or have been replaced");
        children.getFirst().drive.set(Fault.NONE);
        start(REPAIR);
        assertAllHave(FAR, 1);
    }

    @ParameterizedTest
    @EnumSource(names = {"SERVED", "EXPORT"})
    void two_exports_bring_a_file_up_to_date_whose_drive_had_dropped_out(Kind kind) throws IOException {
        startAndWrite(REPAIR, FILE, kind, kind);
        outdate(children.getFirst());
        start(REPAIR);

        assertEquals(2, read(UNSAMPLED));
        assertAllHave(UNSAMPLED, 2);
    }

    @Test
    void a_majority_without_state_takes_back_the_file_that_was_absent_at_its_start() throws IOException {
        startAndWrite(REPAIR, FILE, EXPORT, EXPORT);
        outdate(children.getLast());
        start(REPAIR);
        finishUpkeep();
        stop();
        children.getFirst().drive.set(Fault.DEAD);
        start(REPAIR);
        write(UNSAMPLED, 3);
        children.getFirst().drive.set(Fault.NONE);

        assertAllHave(UNSAMPLED, 3);
    }

    @Test
    void without_votes_a_start_that_lacks_a_state_serves_no_old_data() throws IOException {
        QuorumOptions fifo = QuorumOptions.fifo(2);
        startAndWrite(fifo, FILE, FILE, EXPORT);
        stop();
        children.getFirst().drive.set(Fault.DEAD);
        start(REPAIR);
        write(UNSAMPLED, 2);
        stop();
        children.getFirst().drive.set(Fault.NONE);
        children.get(1).drive.set(Fault.DEAD);
        start(fifo);
        assertEquals(2, read(UNSAMPLED));

        stop();
        children.get(1).drive.set(Fault.NONE);
        children.get(1).exchange();
        touch(children.get(1));
        start(fifo);
        assertEquals(2, read(UNSAMPLED));
        assertAllHave(UNSAMPLED, 2);
    }

    @ParameterizedTest
    @CsvSource({"true, blank", "false, blank", "true, dead", "false, dead", "true, copied", "false, copied"})
    void an_outdated_state_does_not_overrule_the_writes_that_a_stateless_child_has_received_since(
            boolean votes, String loss) throws IOException {
        QuorumOptions options = votes ? REPAIR : QuorumOptions.fifo(2);
        startAndWrite(options, FILE, FILE, EXPORT);
        outdate(children.getLast());
        start(options);
        children.getFirst().drive.set(Fault.DEAD);
        write(UNSAMPLED, 3);
        stop();
        children.getFirst().drive.set(Fault.NONE);
        SimulatedChild second = children.get(1);
        switch (loss) {
            case "blank" -> second.exchange();
            case "dead" -> second.drive.set(Fault.DEAD);
            default -> {
                second.copyFile();
                second.state.erase();
            }
        }
        touch(second);

        start(options);
        second.drive.set(Fault.NONE);
        assertEquals(3, read(UNSAMPLED));
    }

    @Test
    void an_unchanged_child_confirms_the_record_although_it_has_lost_its_state() throws IOException {
        startAndWrite(REPAIR, FILE, FILE, EXPORT);
        outdate(children.getLast());
        children.get(1).state.erase();
        start(REPAIR);

        assertAllHave(UNSAMPLED, 2);
    }

    @Test
    void a_file_that_an_interrupted_growth_has_left_too_long_can_be_touched_later() throws IOException {
        SimulatedChild longer = create(FILE, FILE);
        children.forEach(it -> it.isResizable = true);
        start(MIRROR);
        write(0, 1);
        longer.image.grow(SIZE + BYTES);
        stop();
        start(MIRROR);
        stop();
        touch(longer);
        start(MIRROR);

        assertRules("changed unchanged");
        assertEquals(SIZE + BYTES, longer.image.size());
        assertAllHave(0, 1);
    }

    @Test
    void a_start_needs_no_missing_child_to_confirm_the_only_state_file() throws IOException {
        QuorumOptions fifo = QuorumOptions.fifo(2);
        startAndWrite(fifo, FILE, FILE, EXPORT);
        stop();
        children.get(1).exchange();
        touch(children.get(1));
        children.getLast().drive.set(Fault.DEAD);

        start(fifo);
        assertEquals(1, read(FAR));
        children.getLast().drive.set(Fault.NONE);
        assertAllHave(FAR, 1);
    }

    @ParameterizedTest
    @CsvSource({"EXPORT, true", "EXPORT, false", "DEVICE, true", "DEVICE, false"})
    void a_child_is_not_trusted_by_its_name_if_read_errors_hide_that_it_is_blank(Kind kind, boolean failsAll)
            throws IOException {
        startAndWrite(REPAIR, FILE, FILE, kind);
        stop();
        SimulatedChild blank = children.getLast();
        blank.exchange();
        RangeSet readable = RangeSet.of(BYTES, failsAll ? BYTES : FAR - BYTES);
        blank.unreadable = RangeSet.of(0, SIZE).without(readable);
        start(REPAIR);
        blank.unreadable = new RangeSet();

        assertAllHave(FAR, 1);
    }

    @Test
    void a_blank_file_that_fails_its_reads_at_the_first_start_is_filled() throws IOException {
        SimulatedChild blank = create(FILE, FILE);
        children.getLast().image.rot(0, data(1));
        blank.unreadable = RangeSet.of(0, SIZE);
        start(MIRROR);
        blank.unreadable = new RangeSet();

        assertAllHave(0, 1);
    }

    @ParameterizedTest
    @CsvSource({"FILE, true, identified", "EXPORT, false, similar"})
    void a_child_with_read_errors_resumes_if_its_identity_or_other_data_shows_that_it_is_the_recorded_one(
            Kind kind, boolean failsAll, String rule) throws IOException {
        startAndWrite(REPAIR, FILE, FILE, kind);
        kill();
        children.getLast().unreadable = RangeSet.of(0, failsAll ? SIZE : 512);
        start(REPAIR);

        assertEquals(rule, quorum.status().getLast().admission());
    }

    private void assertRefused(QuorumOptions options, String cause) {
        String message = String.valueOf(
                assertThrows(BlockException.class, () -> start(options)).getMessage());
        assertTrue(message.contains(cause), message);
    }

    @Test
    void a_dead_child_can_be_replaced_although_the_threshold_needs_it() throws IOException {
        startAndWrite(REPAIR, FILE, FILE);
        children.getFirst().drive.set(Fault.DEAD);
        assertThrows(BlockException.class, () -> write(UNSAMPLED, 2));
        children.set(0, child(FILE, "new"));
        quorum.replace("c0", children.getFirst(), Preparation.NONE, (_, _) -> {});
        write(UNSAMPLED, 3);

        assertAllHave(UNSAMPLED, 3);
    }

    @Test
    void a_mirror_continues_on_the_export_when_the_local_drive_dies() throws IOException {
        startAndWrite(VOTING_MIRROR, FILE, SERVED);
        outdate(children.getFirst());
        start(MIRROR);

        assertEquals(2, read(UNSAMPLED));
    }

    @ParameterizedTest
    @EnumSource(names = {"FILE", "EXPORT"})
    void a_mirror_continues_on_an_export_without_a_state(Kind kind) throws IOException {
        startAndWrite(VOTING_MIRROR, FILE, EXPORT);
        children.getFirst().drive.set(Fault.DEAD);
        write(UNSAMPLED, 2);
        start(VOTING_MIRROR);
        assertEquals(2, read(UNSAMPLED));
        children.set(0, child(kind, "new"));
        quorum.replace("c0", children.getFirst(), Preparation.NONE, (_, _) -> {});
        write(UNSAMPLED, 3);
        assertAllHave(UNSAMPLED, 3);
    }

    @ParameterizedTest
    @EnumSource(names = {"SERVED", "EXPORT"})
    void a_mirror_without_checksums_fails_the_read_of_rot_and_advises_against_neither_child(Kind kind)
            throws IOException {
        create(FILE, kind).image.rot(FAR, data(9).limit(512));
        children.getFirst().image.rot(FAR + 512, data(1).limit(BYTES - 512));
        children.getLast().image.rot(FAR, data(1));
        start(VOTING_MIRROR);
        finishUpkeep();

        assertThrows(BlockException.class, () -> read(FAR));
        assertEquals(List.of(DAMAGED, DAMAGED), states());
        quorum.status().forEach(it -> assertFalse(it.problem().contains("replace"), it.problem()));
        assertEquals(0, quorum.verify(true, "c1", (_, _) -> {}));
        assertAllHave(FAR, 1);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_host_that_is_rolled_back_to_a_snapshot_is_filled(boolean restarts) throws IOException {
        startAndWrite(MIRROR, SERVED, FILE);
        SimulatedChild export = children.getFirst();
        byte[] snapshot = export.state.peek(0, 1 << 20);
        write(UNSAMPLED, 2);
        finishUpkeep();
        if (restarts) {
            stop();
            touch(export);
        }
        export.state.rot(0, ByteBuffer.wrap(snapshot));
        export.image.rot(UNSAMPLED, data(0));
        if (restarts) {
            start(MIRROR);
        } else {
            export.reconnections.incrementAndGet();
        }

        assertEquals(2, read(UNSAMPLED));
        boolean _ = quorum.upkeep.round(true);
        assertEquals("older", quorum.status().getFirst().admission());
        assertAllHave(UNSAMPLED, 2);
    }

    @Test
    void an_incomplete_child_is_known_as_such_wherever_it_is_opened() throws IOException {
        create(FILE, SERVED).image.rot(0, data(1));
        start(MIRROR);
        write(FAR, 2);
        stop();
        children.removeFirst();

        var refusal = assertThrows(BlockException.class, () -> start(MIRROR));
        assertTrue(refusal.getMessage().contains("incomplete"), refusal.getMessage());
    }

    @Test
    void a_former_server_leaves_the_children_to_its_successor() throws IOException {
        startAndWrite(REPAIR, SERVED, SERVED, SERVED);
        try (QuorumDevice former = quorum) {
            quorum = null;
            host = "bravo";
            start(REPAIR);
            write(0, 2);
            children.forEach(it -> it.reconnections.incrementAndGet());

            assertThrows(BlockException.class, () -> former.write(0, data(3), WriteFlag.DURABLE));
            former.status().forEach(it -> assertEquals("second-writer", it.admission()));
            assertAllHave(0, 2);
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_former_server_does_not_continue_on_the_children_that_cannot_show_the_takeover(boolean votes)
            throws IOException {
        startAndWrite(votes ? REPAIR : QuorumOptions.fifo(2), FILE, SERVED, EXPORT);
        try (QuorumDevice former = quorum) {
            quorum = null;
            host = "bravo";
            children.set(0, child(FILE, "lost"));
            children.getFirst().drive.set(Fault.DEAD);
            start(REPAIR);
            write(0, 2);
            children.get(1).reconnections.incrementAndGet();

            for (int round = 0; round < 2; round++) {
                assertThrows(BlockException.class, () -> former.write(0, data(3), WriteFlag.DURABLE));
                assertThrows(BlockException.class, () -> former.read(0, ByteBuffer.allocate(512)));
                boolean _ = former.upkeep.round(true);
            }
            assertEquals(2, read(0));
        }
    }

    @ParameterizedTest
    @CsvSource({"FILE", "SERVED"})
    void a_former_server_with_fifo_reads_no_old_data_from_the_child_that_it_has_kept(Kind kept) throws IOException {
        startAndWrite(QuorumOptions.fifo(2), kept, SERVED, SERVED);
        finishUpkeep();
        try (QuorumDevice former = quorum) {
            quorum = null;
            host = "bravo";
            children.set(0, child(kept, "lost"));
            children.getFirst().drive.set(Fault.DEAD);
            start(QuorumOptions.fifo(2));
            write(0, 2);
            children.subList(1, 3).forEach(it -> it.isCutOff = true);

            for (int round = 0; round < 2; round++) {
                assertThrows(BlockException.class, () -> former.read(0, ByteBuffer.allocate(512)));
                assertFalse(former.readNow(0, ByteBuffer.allocate(512)));
                boolean _ = former.upkeep.round(true);
            }
        }
    }

    @Test
    void fifo_reads_from_the_last_child_if_no_server_can_take_the_others_over() throws IOException {
        startAndWrite(QuorumOptions.fifo(2), FILE, EXPORT, EXPORT);
        finishUpkeep();
        children.subList(1, 3).forEach(it -> it.isCutOff = true);
        assertThrows(BlockException.class, () -> write(FAR, 2));

        assertEquals(1, read(0));
    }

    @Test
    void a_majority_continues_after_an_absent_child_was_opened_on_its_own() throws IOException {
        startAndWrite(REPAIR, SERVED, SERVED, SERVED);
        SimulatedChild rescued = children.getLast();
        var alone = new QuorumSettings(
                MIRROR, true, false, Duration.ofMinutes(1), true, null, null, new HostStates(List.of()));
        SimulatedChild.quorum(alone, List.of(rescued)).close();
        rescued.reconnections.incrementAndGet();

        write(0, 2);
        finishUpkeep();
        assertRules("similar similar second-writer");
    }

    @Test
    void an_export_that_was_replaced_in_place_resumes_by_its_name() throws IOException {
        startAndWrite(REPAIR, FILE, SERVED, EXPORT);
        quorum.replace("c2", children.getLast(), Preparation.NONE, (_, _) -> {});
        start(REPAIR);

        assertRules("unchanged unchanged similar");
    }

    @Test
    void a_start_fails_if_the_former_server_has_stored_the_state_since_it_was_read() throws IOException {
        startAndWrite(REPAIR, SERVED, SERVED, SERVED);
        SimulatedChild export = children.getFirst();
        byte[] earlier = export.state.peek(0, 1 << 20);
        outdate(children.getLast());
        byte[] later = export.state.peek(0, 1 << 20);
        export.state.rot(0, ByteBuffer.wrap(earlier));
        export.onLock = () -> export.state.rot(0, ByteBuffer.wrap(later));

        var refusal = assertThrows(BlockException.class, () -> start(REPAIR));
        assertTrue(refusal.getMessage().contains("another server has written"), refusal.getMessage());
        start(REPAIR);
        assertAllHave(UNSAMPLED, 2);
    }

    @Test
    void a_former_server_does_not_take_a_child_that_only_its_successor_has_used() throws IOException {
        startAndWrite(REPAIR, SERVED, SERVED, SERVED);
        stop();
        children.getLast().drive.set(Fault.DEAD);
        start(REPAIR);
        try (QuorumDevice former = quorum) {
            quorum = null;
            host = "bravo";
            children.getLast().drive.set(Fault.NONE);
            start(REPAIR);
            boolean _ = former.upkeep.round(true);

            assertEquals("second-writer", former.status().getLast().admission());
        }
    }

    @Test
    void the_loss_of_an_idle_export_is_noticed() throws IOException {
        startAndWrite(REPAIR, FILE, SERVED, SERVED);
        children.getLast().isCutOff = true;
        finishUpkeep();
        assertEquals(IN_SYNC, states().get(1));
        assertTrue(states().getLast().compareTo(FAILED) >= 0, states().toString());

        children.getLast().isCutOff = false;
        assertAllHave(0, 1);
    }

    @ParameterizedTest
    @ValueSource(ints = {2, 3})
    void the_unflushed_end_of_a_growing_disk_does_not_depend_on_the_only_child_that_kept_it(int count)
            throws IOException {
        QuorumOptions options = count == 2 ? VOTING_MIRROR : REPAIR;
        create(Collections.nCopies(count, FILE).toArray(Kind[]::new));
        children.forEach(it -> it.isResizable = true);
        start(options);
        write(0, 1);
        quorum.grow(SIZE + BYTES);
        quorum.write(SIZE, data(2), WriteFlag.NONE);
        kill();
        for (SimulatedChild child : children.subList(1, count)) {
            child.image.resize(SIZE);
        }
        start(options);
        children.getFirst().drive.set(Fault.DEAD);

        quorum.flush();
        assertEquals(0, read(SIZE));
    }
}
