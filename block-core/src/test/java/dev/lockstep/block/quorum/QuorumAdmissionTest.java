package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.ChildStatus.State.IN_SYNC;
import static dev.lockstep.block.quorum.ChildStatus.State.OFFLINE;
import static dev.lockstep.block.quorum.ChildStatus.State.RECONCILING;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.EXPORT;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// The admission of children that are too large to be compared at once. The exports report no holes.
class QuorumAdmissionTest {
    private static final int SIZE = 10 << 20;
    private static final int BYTES = 128 << 10;

    /// An offset that is not compared before the first decision.
    private static final int FAR = SIZE - BYTES;

    private static final QuorumOptions REPAIR = new QuorumOptions(2, QuorumOptions.ReadPattern.QUORUM, true);
    private static final QuorumOptions MIRROR = QuorumOptions.fifo(1);

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final List<SimulatedChild> children = new ArrayList<>();
    private final AtomicLong requestsLeft = new AtomicLong(Long.MAX_VALUE);
    private QuorumDevice quorum;
    private String preferred;

    @AfterEach
    void stop() {
        if (quorum != null) {
            quorum.close();
        }
    }

    private SimulatedChild child(Kind kind, String name) throws IOException {
        return new SimulatedChild(kind, directory.resolve(name), SIZE, requestsLeft, Duration.ZERO);
    }

    /// Returns the first child.
    private SimulatedChild create(Kind... kinds) throws IOException {
        for (Kind kind : kinds) {
            children.add(child(kind, "c" + children.size()));
        }
        return children.getFirst();
    }

    private void start(QuorumOptions options) throws BlockException {
        stop();
        quorum = SimulatedChild.quorum(
                new QuorumSettings(
                        options, true, true, Duration.ofMinutes(1), true, directory.resolve("state"), preferred),
                children);
    }

    private static ByteBuffer data(int value) {
        byte[] bytes = new byte[BYTES];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }

    private void write(long offset, int value) throws BlockException {
        quorum.write(offset, data(value), WriteFlag.DURABLE);
    }

    private int read(long offset) throws BlockException {
        return DiskModel.read(quorum, offset, 4096)[0];
    }

    private List<State> states() {
        return quorum.status().stream().map(ChildStatus::state).toList();
    }

    private void finishUpkeep() {
        for (int idle = 0; idle < 2; ) {
            idle += quorum.upkeep.round(true) ? 0 : 1;
        }
    }

    private void assertAllHave(long offset, int value) {
        finishUpkeep();
        states().forEach(it -> assertEquals(IN_SYNC, it));
        children.forEach(it -> assertArrayEquals(data(value).array(), it.image.peek(offset, BYTES)));
    }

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

    @ParameterizedTest
    @ValueSource(ints = {0, FAR})
    void missed_writes_do_not_explain_another_disk_under_the_same_name(int missed) throws IOException {
        SimulatedChild export = create(EXPORT, FILE, FILE);
        start(REPAIR);
        write(0, 1);
        finishUpkeep();
        export.drive.set(Fault.DEAD);
        write(missed, 2);
        export.actual = child(EXPORT, "other");
        export.actual.image.rot(0, data(9));
        finishUpkeep();
        write(0, 3);
        start(REPAIR);
        finishUpkeep();

        assertEquals(List.of(OFFLINE, IN_SYNC, IN_SYNC), states());
        assertArrayEquals(data(9).array(), export.actual.image.peek(0, BYTES));
        export.actual = export;
        export.drive.set(Fault.NONE);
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
    void an_unproven_child_serves_no_read_alone_and_its_rot_is_repaired() throws IOException {
        SimulatedChild export = create(EXPORT, FILE, FILE);
        start(REPAIR);
        write(0, 1);
        finishUpkeep();
        export.image.rot(FAR, data(9).limit(4096));

        start(QuorumOptions.fifo(2));
        assertEquals(List.of(RECONCILING, IN_SYNC, IN_SYNC), states());
        assertEquals(0, read(FAR));
        start(REPAIR);
        assertAllHave(FAR, 0);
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

    private void crash() throws IOException {
        byte[] inUse = Files.readAllBytes(directory.resolve("state"));
        stop();
        Files.write(directory.resolve("state"), inUse);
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
            assertFalse(quorum.writeNow(FAR, data(3).limit(100)));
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

        start(REPAIR);

        assertAllHave(0, 2);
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

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_clone_that_differs_only_in_the_missed_ranges_is_not_overwritten(boolean restarts) throws IOException {
        SimulatedChild export = create(EXPORT, FILE, FILE);
        children.forEach(it -> it.image.rot(0, data(1)));
        start(REPAIR);
        finishUpkeep();
        write(BYTES, 2);
        export.drive.set(Fault.DEAD);
        write(FAR, 3);
        write(BYTES, 4);
        export.actual = child(EXPORT, "other");
        export.actual.image.rot(0, data(1));
        export.actual.image.rot(BYTES, data(9));
        if (restarts) {
            start(REPAIR);
        }
        finishUpkeep();

        assertArrayEquals(data(9).array(), export.actual.image.peek(BYTES, BYTES));
        export.actual = export;
        export.drive.set(Fault.NONE);
        assertAllHave(BYTES, 4);
    }

    @ParameterizedTest
    @EnumSource(names = {"IDENTIFIED", "NAMED", "STRANGER"})
    void a_child_is_blank_only_when_all_of_it_has_been_read(Admission.Claim claim) {
        var recency = Admission.Recency.PLAUSIBLE;

        assertEquals(Admission.WAIT, Admission.of(claim, new Admission.Evidence(false, true, 0, 512, recency)));
        assertEquals(Admission.FILL, Admission.of(claim, new Admission.Evidence(true, true, 0, 512, recency)));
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

    @ParameterizedTest
    @ValueSource(ints = {1, 2})
    void without_a_state_a_blank_majority_is_filled_before_the_first_write(int threshold) throws IOException {
        create(EXPORT, EXPORT, EXPORT).image.rot(BYTES, data(1));
        startWithoutState(QuorumOptions.voting(threshold));
        write(0, 2);
        startWithoutState(QuorumOptions.voting(threshold));

        assertAllHave(BYTES, 1);
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 4, 6, 8, 10})
    void without_a_state_an_interrupted_fill_is_repeated(int requests) throws IOException {
        SimulatedChild disk = create(FILE, FILE, FILE);
        List<Integer> offsets = List.of(0, SIZE / 2, FAR);
        offsets.forEach(it -> disk.image.rot(it, data(1)));
        requestsLeft.set(requests);
        assertThrows(BlockException.class, () -> startWithoutState(REPAIR));
        requestsLeft.set(Long.MAX_VALUE);

        startWithoutState(REPAIR);

        offsets.forEach(it -> assertAllHave(it, 1));
    }

    @Test
    void children_of_two_quorums_are_reported_as_misnamed() throws IOException {
        create(FILE, FILE, FILE, FILE);
        var settings = new QuorumSettings(MIRROR, true, true, Duration.ofMinutes(1), true, null, null);
        for (int first : List.of(0, 2)) {
            quorum = SimulatedChild.quorum(settings, children.subList(first, first + 2));
            write(0, first + 1);
            stop();
        }

        var failure = assertThrows(BlockException.class, () -> SimulatedChild.quorum(settings, children.subList(1, 3)));

        assertTrue(failure.getMessage().contains("different quorums. Check their names"), failure.getMessage());
    }
}
