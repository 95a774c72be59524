package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.ChildStatus.State.IN_SYNC;
import static dev.lockstep.block.quorum.ChildStatus.State.OFFLINE;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.EXPORT;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import java.io.IOException;
import java.nio.file.Files;
import java.util.Collections;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Children without an identity: exchanged names are noticed, and right names are accepted after a power cut.
class NameCheckTest extends AdmissionFixture {
    @ParameterizedTest
    @EnumSource
    void children_that_have_exchanged_their_names_do_not_undo_a_write(Kind kind) throws IOException {
        SimulatedChild outdated = create(kind, kind);
        // Files on two NFS mounts can have the same inode number, and no time of birth.
        Files.delete(outdated.path);
        Files.createLink(outdated.path, children.getLast().path);
        start(MIRROR);
        write(0, 1);
        outdated.drive.set(Fault.DEAD);
        write(0, 2);

        assertExchangeIsNoticed();
        start(MIRROR);
        assertAllHave(0, 2);
    }

    @Test
    void exchanged_names_are_noticed_after_a_crash_although_the_missed_range_was_rewritten() throws IOException {
        SimulatedChild outdated = create(EXPORT, EXPORT);
        start(MIRROR);
        write(0, 1);
        finishUpkeep();
        outdated.drive.set(Fault.DEAD);
        write(FAR, 2);
        write(FAR, 3);
        quorum.write(FAR + 4096, data(4).limit(4096), WriteFlag.DURABLE);
        crash();

        assertExchangeIsNoticed();
        start(MIRROR);
        assertEquals(4, read(FAR + 4096));
    }

    /// Exchanges the names of a mirror's children, expects the start to fail, and corrects them.
    private void assertExchangeIsNoticed() throws BlockException {
        stop();
        children.forEach(it -> it.drive.set(Fault.NONE));
        children.getFirst().actual = children.getLast();
        children.getLast().actual = children.getFirst();
        assertTrue(assertThrows(BlockException.class, () -> start(MIRROR))
                .getMessage()
                .contains("exchanged its name"));
        children.forEach(it -> it.actual = it);
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 4})
    void exchanged_names_are_noticed_after_a_client_has_rewritten_one_block_until_a_crash(int last) throws IOException {
        SimulatedChild outdated = create(EXPORT, EXPORT);
        start(MIRROR);
        write(0, 1);
        finishUpkeep();
        outdated.drive.set(Fault.DEAD);
        for (int value : List.of(2, 3, last)) {
            write(0, value);
        }
        crash();
        start(MIRROR);
        finishUpkeep();

        assertExchangeIsNoticed();
        start(MIRROR);
        assertAllHave(0, last);
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 2, 8})
    void files_are_not_flushed_for_writes_to_hot_blocks(int blocks) throws IOException {
        create(Kind.FILE, Kind.FILE);
        start(MIRROR);
        children.getFirst().drive.set(Fault.DEAD);
        for (int block = 0; block < blocks; block++) {
            write((long) block * BYTES, 1);
        }
        long before = requestsLeft.get();
        for (int count = 0; count < 40; count++) {
            quorum.write((long) (count % blocks) * BYTES, data(2 + count), WriteFlag.NONE);
        }
        assertEquals(40, before - requestsLeft.get());
    }

    @Test
    void the_upkeep_renews_an_overwritten_fingerprint_for_files_after_a_flush() throws IOException {
        create(Kind.FILE, Kind.FILE);
        start(MIRROR);
        children.getFirst().drive.set(Fault.DEAD);
        write(0, 1);
        quorum.write(0, data(2), WriteFlag.NONE);
        finishUpkeep();
        cutPower(children);

        StateRecord stored = new StateCopy(directory.resolve("state"), (_, file) -> file)
                .read()
                .record();
        var print = new Fingerprints.Fingerprint(0, Fingerprints.checksum(data(2)), Fingerprints.Kind.MISSED);
        assertTrue(stored.fingerprints().contains(print));
        assertEquals(2, children.getLast().image.peek(0, 1)[0]);
    }

    @Test
    void exchanged_names_are_noticed_in_an_interrupted_resync() throws IOException {
        SimulatedChild outdated = create(EXPORT, EXPORT);
        start(MIRROR);
        write(FAR, 1);
        finishUpkeep();
        outdated.drive.set(Fault.DEAD);
        write(FAR, 2);
        for (int block = 0; block < 40; block++) {
            write((long) block * BYTES, 3);
        }
        outdated.drive.set(Fault.NONE);
        for (int requests = 1; outdated.image.peek(39L * BYTES, 1)[0] != 3; requests++) {
            start(MIRROR);
            requestsLeft.set(requests);
            finishUpkeep();
            crash();
            requestsLeft.set(Long.MAX_VALUE);
        }
        assertEquals(1, outdated.image.peek(FAR, 1)[0]);

        assertExchangeIsNoticed();
        start(MIRROR);
        assertAllHave(FAR, 2);
    }

    @Test
    void without_a_fingerprint_that_tells_two_exports_apart_the_operator_confirms_the_source() throws IOException {
        SimulatedChild outdated = create(EXPORT, EXPORT);
        start(MIRROR);
        write(0, 1);
        finishUpkeep();
        outdated.drive.set(Fault.DEAD);
        quorum.write(0, data(1).put(4096, (byte) 2), WriteFlag.DURABLE);

        assertExchangeIsNoticed();
        assertThrows(BlockException.class, () -> start(MIRROR));
        preferred = "c1";
        start(MIRROR);
        finishUpkeep();
        assertEquals(2, outdated.image.peek(4096, 1)[0]);
    }

    /// Starts exports that have the value 1 at offset 0, and lets the first one fail.
    private void degrade(int count, QuorumOptions options) throws IOException {
        create(Collections.nCopies(count, EXPORT).toArray(Kind[]::new));
        start(options);
        write(0, 1);
        finishUpkeep();
        children.getFirst().drive.set(Fault.DEAD);
    }

    /// Kills the quorum. Some children lose all their unflushed writes, and the first child works again.
    private void cutPower(List<SimulatedChild> losers) throws IOException {
        requestsLeft.set(-1);
        crash();
        requestsLeft.set(Long.MAX_VALUE);
        losers.forEach(it -> it.drive.cutPower(() -> 0));
        children.getFirst().drive.set(Fault.NONE);
    }

    private void assertAllAgree(long offset) throws BlockException {
        finishUpkeep();
        assertAllHave(offset, read(offset));
    }

    @Test
    void a_power_cut_that_takes_different_writes_from_two_children_disputes_no_name() throws IOException {
        degrade(3, REPAIR);
        quorum.write(BYTES, data(2).limit(512), WriteFlag.NONE);
        quorum.write(FAR, data(3).limit(512), WriteFlag.NONE);
        cutPower(children);
        children.get(1).image.rot(BYTES, data(2).limit(512));
        children.get(2).image.rot(FAR, data(3).limit(512));
        children.getFirst().drive.set(Fault.DEAD);

        start(REPAIR);

        finishUpkeep();
        assertEquals(List.of(OFFLINE, IN_SYNC, IN_SYNC), states());
    }

    @Test
    void a_power_cut_does_not_dispute_a_name_if_the_outdated_child_has_the_unflushed_content() throws IOException {
        degrade(2, MIRROR);
        write(FAR, 2);
        quorum.zero(FAR, BYTES, WriteFlag.NONE);
        cutPower(children);

        start(MIRROR);

        assertAllAgree(FAR);
    }

    @Test
    void exchanged_names_are_noticed_after_a_power_cut_during_unflushed_writes() throws IOException {
        degrade(3, REPAIR);
        write(0, 2);
        quorum.write(0, data(3), WriteFlag.NONE);
        cutPower(children.subList(0, 2));
        children.get(0).actual = children.get(1);
        children.get(1).actual = children.get(0);

        start(REPAIR);

        assertAllAgree(0);
        assertTrue(read(0) >= 2);
    }

    @ParameterizedTest
    @CsvSource({"3,2,2,3", "3,2,3,2", "3,0,0,3", "2,0,0,0"})
    void exchanged_names_are_noticed_after_a_crash_while_the_only_missed_write_is_overwritten(
            int count, int acknowledged, int onSecondChild, int onLastChild) throws IOException {
        QuorumOptions options = count == 2 ? MIRROR : REPAIR;
        degrade(count, options);
        children.forEach(it -> it.image.rot(BYTES, data(1)));
        write(0, acknowledged);
        requestsLeft.set(0);
        assertThrows(BlockException.class, () -> write(0, 3));
        cutPower(children);
        children.get(1).image.rot(0, data(onSecondChild));
        children.getLast().image.rot(0, data(onLastChild));
        children.get(0).actual = children.get(1);
        children.get(1).actual = children.get(0);

        assertTrue(assertThrows(BlockException.class, () -> start(options))
                .getMessage()
                .contains("exchanged its name"));

        children.forEach(it -> it.actual = it);
        preferred = count == 2 ? "c1" : null;
        start(options);
        assertAllHave(0, onSecondChild);
    }

    @Test
    void a_missed_write_that_is_overwritten_after_the_resync_disputes_no_name() throws IOException {
        degrade(2, MIRROR);
        write(FAR, 2);
        children.getFirst().drive.set(Fault.NONE);
        while (states().getFirst() != IN_SYNC) {
            quorum.upkeep.round(true);
        }
        quorum.write(FAR, data(3), WriteFlag.NONE);
        cutPower(children.subList(0, 1));

        start(MIRROR);

        assertAllAgree(FAR);
    }

    @Test
    void a_child_that_is_in_sync_again_need_not_keep_the_contents_with_which_it_was_last_seen() throws IOException {
        SimulatedChild export = create(EXPORT, EXPORT);
        start(MIRROR);
        write(0, 1);
        finishUpkeep();
        quorum.write(BYTES, data(2), WriteFlag.NONE);
        export.reconnections.incrementAndGet();
        do {
            quorum.upkeep.round(true);
        } while (states().getFirst() != IN_SYNC);
        write(0, 3);
        cutPower(children);
        export.image.rot(4096, data(4).limit(512));

        start(MIRROR);

        finishUpkeep();
        assertEquals(List.of(IN_SYNC, IN_SYNC), states());
    }
}
