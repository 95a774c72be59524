package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.ChildStatus.State.IN_SYNC;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.EXPORT;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.SERVED;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import dev.lockstep.block.quorum.state.StateLayout;
import dev.lockstep.block.quorum.state.StateRecord;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// The checksums of a quorum with the default options.
class ChecksumTest extends AdmissionFixture {
    private static final QuorumOptions ONE = new QuorumOptions(1, ReadPattern.CHECKED, false);
    private static final QuorumOptions TWO = new QuorumOptions(2, ReadPattern.CHECKED, false);

    /// An offset that the check at a start does not read, unless it was written recently.
    private static final int MIDDLE = (1 << 20) + (800 << 10);

    private static final long PAGES_AT = StateLayout.FILE_BYTES_MAX + StateLayout.LOG_BYTES;

    ChecksumTest() {
        namesState = false;
    }

    private void startAndWrite(QuorumOptions options, Kind... kinds) throws IOException {
        create(kinds);
        start(options);
        finishUpkeep();
        for (int offset : List.of(0, MIDDLE, FAR)) {
            write(offset, 1);
        }
    }

    private void rot(int child, long offset) {
        children.get(child).image.rot(offset, data(9 + child).limit(512));
    }

    private long repairedBytes() {
        return quorum.status().stream().mapToLong(ChildStatus::repairedBytes).sum();
    }

    @ParameterizedTest
    @CsvSource({"FILE, FILE", "DEVICE, DEVICE", "FILE, SERVED", "FILE, EXPORT", "EXPORT, EXPORT"})
    void a_mirror_repairs_rot_in_either_copy_after_a_restart(Kind first, Kind second) throws IOException {
        startAndWrite(ONE, first, second);
        stop();
        rot(0, MIDDLE);
        rot(1, MIDDLE + 4096);
        start(ONE);

        assertArrayEquals(data(1).array(), DiskModel.read(quorum, MIDDLE, BYTES));
        assertAllHave(MIDDLE, 1);
        assertEquals(1024, repairedBytes());
    }

    @ParameterizedTest
    @CsvSource({"0, alpha", "1, alpha", "0, bravo", "1, bravo"})
    void a_flushed_block_keeps_its_checksum_in_a_crash(int rotten, String successor) throws IOException {
        startAndWrite(ONE, SERVED, SERVED);
        finishUpkeep();
        quorum.write(MIDDLE, data(2), WriteFlag.NONE);
        quorum.flush();
        kill();
        rot(rotten, MIDDLE);
        host = successor;
        start(ONE);

        assertEquals(2, read(MIDDLE));
        assertAllHave(MIDDLE, 2);
        assertEquals(0, quorum.uncheckedBytes().orElseThrow());
    }

    @Test
    void the_zeroes_of_a_flushed_growth_keep_their_checksums_in_a_crash() throws IOException {
        create(FILE, FILE);
        children.forEach(it -> it.isResizable = true);
        start(ONE);
        finishUpkeep();
        quorum.grow(SIZE + 2 * BYTES);
        write(SIZE, 2);
        kill();
        rot(0, SIZE + BYTES);
        start(ONE);

        assertEquals(0, read(SIZE + BYTES));
    }

    @Test
    void one_child_with_its_checksum_outweighs_two_that_agree() throws IOException {
        startAndWrite(TWO, FILE, FILE, FILE);
        children.subList(0, 2).forEach(it -> it.image.rot(MIDDLE, data(9)));

        assertEquals(1, read(MIDDLE));
        assertEquals(0, quorum.verify(true, null, (_, _) -> {}));
        assertAllHave(MIDDLE, 1);
    }

    @Test
    void the_only_child_that_responds_neither_returns_its_rot_nor_changes_the_checksum() throws IOException {
        startAndWrite(ONE, FILE, SERVED);
        children.getLast().isCutOff = true;
        rot(0, MIDDLE);

        String message = assertThrows(BlockException.class, () -> read(MIDDLE)).getMessage();
        assertTrue(message.contains("no child that responds has the data with the checksum"), message);
        finishUpkeep();
        children.getLast().isCutOff = false;
        assertAllHave(MIDDLE, 1);
    }

    @Test
    void a_block_that_no_child_has_can_be_accepted_or_written_again() throws IOException {
        startAndWrite(ONE, FILE, FILE);
        for (int offset : List.of(MIDDLE, FAR)) {
            rot(0, offset);
            rot(1, offset);
            assertThrows(BlockException.class, () -> read(offset));
        }
        write(FAR, 2);

        assertEquals(0, quorum.verify(true, "c1", (_, _) -> {}));
        assertEquals(10, read(MIDDLE));
        assertAllHave(FAR, 2);
    }

    @Test
    void a_write_to_a_part_of_a_block_does_not_adopt_the_rot_in_the_rest() throws IOException {
        startAndWrite(ONE, FILE, FILE);
        rot(0, MIDDLE);
        quorum.write(MIDDLE + 1024, data(1).limit(100), WriteFlag.NONE);

        assertEquals(0, quorum.uncheckedBytes().orElseThrow());
        assertAllHave(MIDDLE, 1);
    }

    @Test
    void unaligned_requests_keep_the_checksums_of_a_disk_that_grows_and_ends_within_a_block() throws IOException {
        Random random = new Random(Seeds.next("ChecksumTest"));
        create(FILE, FILE);
        children.forEach(it -> it.isResizable = true);
        start(ONE);
        byte[] model = new byte[SIZE + BYTES];
        for (int step = 0; step < 200; step++) {
            quorum.grow(quorum.size() + 512L * random.nextInt(2));
            int offset = (int) quorum.size() - 1 - random.nextInt(20_000);
            int length = 1 + random.nextInt((int) quorum.size() - offset);
            int value = random.nextInt(3);
            Arrays.fill(model, offset, offset + length, (byte) value);
            if (value == 0) {
                quorum.zero(offset, length, WriteFlag.NONE);
            } else {
                quorum.write(offset, data(value).limit(length), WriteFlag.NONE);
            }
        }
        start(ONE);
        assertEquals(0, quorum.uncheckedBytes().orElseThrow());
        int tail = (int) quorum.size() - FAR;
        children.getFirst().image.rot(FAR, ByteBuffer.wrap(new byte[tail]).put(0, data(9), 0, BYTES));

        assertArrayEquals(Arrays.copyOfRange(model, FAR + 1, FAR + tail), DiskModel.read(quorum, FAR + 1, tail - 1));
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 7})
    void a_verification_repairs_a_copy_of_the_table(int garbage) throws IOException {
        startAndWrite(ONE, FILE, FILE);
        stop();
        byte[] page = children.getFirst().state.peek(PAGES_AT, 4096);
        children.getFirst().state.rot(PAGES_AT, data(garbage).limit(4096));
        rot(0, MIDDLE);
        start(ONE);

        assertEquals(1, read(MIDDLE));
        assertEquals(0, quorum.verify(true, null, (_, _) -> {}));
        children.forEach(it -> assertArrayEquals(page, it.state.peek(PAGES_AT, 4096)));
    }

    @Test
    void a_state_file_that_is_deleted_in_use_gets_its_checksums_and_its_links_again() throws IOException {
        startAndWrite(ONE, EXPORT, EXPORT);
        finishUpkeep();
        Files.delete(Path.of(quorum.stateFiles().getFirst()));
        finishUpkeep();
        finishUpkeep();
        stop();
        rot(0, MIDDLE);
        start(ONE);

        assertEquals(1, read(MIDDLE));
    }

    @Test
    void children_that_agree_correct_the_table() throws IOException {
        startAndWrite(ONE, FILE, FILE);
        children.forEach(it -> it.image.rot(MIDDLE, data(2)));
        assertEquals(2, read(MIDDLE));
        rot(0, MIDDLE);

        assertEquals(2, read(MIDDLE));
    }

    @Test
    void a_child_that_returns_receives_the_checksums_that_it_has_missed() throws IOException {
        startAndWrite(ONE, SERVED, SERVED);
        children.getLast().drive.set(Fault.DEAD);
        write(MIDDLE, 2);
        finishUpkeep();
        children.getLast().drive.set(Fault.NONE);
        finishUpkeep();
        stop();
        children.getFirst().drive.set(Fault.DEAD);
        host = "bravo";
        start(ONE);

        assertEquals(0, quorum.uncheckedBytes().orElseThrow());
        assertEquals(2, read(MIDDLE));
    }

    @Test
    void an_existing_disk_gets_its_checksums_in_the_background() throws IOException {
        create(FILE, FILE);
        children.forEach(it -> it.image.rot(MIDDLE, data(1)));
        start(ONE);
        assertEquals(SIZE, quorum.uncheckedBytes().orElseThrow());
        assertEquals(List.of(IN_SYNC, IN_SYNC), states());
        finishUpkeep();
        start(ONE);
        rot(0, MIDDLE);

        assertEquals(0, quorum.uncheckedBytes().orElseThrow());
        assertEquals(1, read(MIDDLE));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void without_checksums_a_majority_repairs_only_if_every_sector_has_one(boolean isDisputed) throws IOException {
        create(FILE, FILE, FILE);
        children.forEach(it -> it.image.rot(0, data(1)));
        rot(2, MIDDLE);
        for (int child = 0; isDisputed && child < 3; child++) {
            rot(child, MIDDLE + BYTES);
        }
        start(TWO);
        finishUpkeep();

        assertEquals(0, read(MIDDLE));
        assertEquals(isDisputed ? 0 : 512, repairedBytes());
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 2})
    void checksums_decide_after_the_children_of_a_mirror_were_touched(int touched) throws IOException {
        startAndWrite(ONE, FILE, FILE);
        stop();
        rot(0, MIDDLE);
        for (SimulatedChild child : children.subList(0, touched)) {
            Files.setLastModifiedTime(child.path, FileTime.fromMillis(1));
        }
        start(ONE);

        assertEquals(1, read(MIDDLE));
        assertAllHave(MIDDLE, 1);
    }

    @Test
    void a_file_does_not_vouch_for_itself_after_another_host_has_run_the_other_children() throws IOException {
        startAndWrite(TWO, FILE, EXPORT, EXPORT);
        stop();
        children.getFirst().drive.set(Fault.DEAD);
        host = "bravo";
        start(TWO);
        write(MIDDLE + BYTES, 2);
        stop();
        children.getFirst().drive.set(Fault.NONE);
        host = "alpha";
        start(TWO);

        assertEquals(2, read(MIDDLE + BYTES));
        assertAllHave(MIDDLE + BYTES, 2);
    }

    @ParameterizedTest
    @ValueSource(ints = {MIDDLE, MIDDLE + BYTES})
    void a_file_does_not_overwrite_the_write_of_another_host_while_its_second_witness_is_away(int offset)
            throws IOException {
        startAndWrite(TWO, FILE, EXPORT, EXPORT);
        write(FAR - BYTES, 1);
        stop();
        children.getFirst().drive.set(Fault.DEAD);
        host = "bravo";
        start(TWO);
        quorum.write(offset + 8192, data(2).limit(4096), WriteFlag.DURABLE);
        stop();
        children.getFirst().drive.set(Fault.NONE);
        host = "alpha";
        start(TWO);
        children.getLast().isCutOff = true;

        assertThrows(BlockException.class, () -> read(offset + 8192));
        children.getLast().isCutOff = false;
        finishUpkeep();
        assertEquals(2, read(offset + 8192));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void rot_in_a_block_of_zeroes_is_repaired_after_a_crash_beside_a_majority_without_a_state(boolean restarts)
            throws IOException {
        startAndWrite(TWO, FILE, EXPORT, EXPORT);
        start(TWO);
        rot(2, MIDDLE + BYTES);
        kill();
        start(TWO);
        if (restarts) {
            assertEquals(1, read(MIDDLE));
            start(TWO);
        }

        assertAllHave(MIDDLE + BYTES, 0);
    }

    @Test
    void the_backfill_returns_to_a_range_that_became_unchecked_behind_it() throws IOException {
        startAndWrite(TWO, FILE, EXPORT, EXPORT);
        start(TWO);
        read(SIZE / 2);
        read(FAR);
        assertTrue(quorum.upkeep.backfill.run(List.of(true, false).iterator()::next));
        read(MIDDLE);
        finishUpkeep();

        assertEquals(0, quorum.uncheckedBytes().orElseThrow());
    }

    @Test
    void the_backfill_returns_to_a_range_that_a_child_has_failed_to_read() throws IOException {
        create(FILE, SERVED);
        children.forEach(it -> it.image.rot(0, data(1)));
        start(ONE);
        children.getLast().isCutOff = true;
        boolean _ = quorum.upkeep.backfill.run(() -> true);
        children.getLast().isCutOff = false;
        finishUpkeep();

        assertEquals(0, quorum.uncheckedBytes().orElseThrow());
    }

    @Test
    void one_wrong_checksum_has_the_others_corrected_while_all_children_work() throws IOException {
        startAndWrite(ONE, FILE, SERVED);
        for (int offset : List.of(MIDDLE, FAR)) {
            children.forEach(it -> it.image.rot(offset, data(2)));
        }
        assertEquals(2, read(MIDDLE));
        finishUpkeep();
        children.getLast().isCutOff = true;

        assertEquals(2, read(FAR));
    }

    @Test
    void a_hole_in_the_last_child_does_not_turn_data_into_zeroes() throws IOException {
        startAndWrite(ONE, FILE, FILE);
        stop();
        children.getLast().drive.set(Fault.DEAD);
        start(ONE);
        quorum.children().getFirst().gate().zero(MIDDLE, BYTES, WriteFlag.UNMAP);

        assertEquals(Extent.Kind.DATA, quorum.extents(MIDDLE, BYTES).getFirst().kind());
        assertEquals(
                Extent.Kind.HOLE, quorum.extents(SIZE / 2, BYTES).getFirst().kind());
        children.getLast().exchange();
        Files.setLastModifiedTime(children.getLast().path, FileTime.fromMillis(1));
        children.getLast().drive.set(Fault.NONE);
        finishUpkeep();
        assertEquals(BYTES, quorum.status().getLast().outdatedBytes());
        assertThrows(BlockException.class, () -> read(MIDDLE));
    }

    @Test
    void no_checksums_remain_after_all_children_were_replaced_with_encrypted_ones() throws IOException {
        startAndWrite(ONE, FILE, FILE);
        for (int index = 0; index < 2; index++) {
            SimulatedChild next = child(FILE, "luks" + index);
            next.isEncrypted = true;
            quorum.replace("c" + index, next, Preparation.NONE, (_, _) -> {});
            children.set(index, next);
            start(ONE);
            finishUpkeep();
        }
        write(MIDDLE, 2);
        assertAllHave(MIDDLE, 2);

        assertTrue(quorum.uncheckedBytes().isEmpty());
        byte[] own = Files.readAllBytes(Path.of(quorum.stateFiles().getFirst()));
        byte[] table = Arrays.copyOfRange(own, StateLayout.FILE_BYTES_MAX, own.length);
        assertArrayEquals(new byte[table.length], table);
    }

    @Test
    void a_read_and_a_fill_ask_one_child() throws IOException {
        startAndWrite(TWO, FILE, SERVED, SERVED);
        children.get(1).unreadable.add(MIDDLE, MIDDLE + BYTES);
        SimulatedChild next = child(FILE, "next");
        quorum.replace("c2", next, Preparation.NONE, (_, _) -> {});
        ByteBuffer block = ByteBuffer.allocate(4096);
        // The first read of each second is repeated on the other children, to measure their speed.
        quorum.read(0, block);
        quorum.read(MIDDLE, block.clear());

        assertArrayEquals(data(1).array(), next.image.peek(MIDDLE, BYTES));
        assertEquals(0, quorum.status().get(1).faults());
    }

    @Test
    void an_absence_of_more_runs_than_the_history_holds_is_no_split_brain() throws IOException {
        startAndWrite(ONE, FILE, FILE);
        SimulatedChild absent = children.getLast();
        absent.drive.set(Fault.DEAD);
        write(MIDDLE, 2);
        absent.drive.set(Fault.NONE);
        finishUpkeep();
        stop();
        absent.drive.set(Fault.DEAD);
        for (int run = 0; run <= StateRecord.HISTORY_MAX; run++) {
            start(ONE);
            write(MIDDLE, run);
        }
        stop();
        absent.drive.set(Fault.NONE);
        start(ONE);

        assertAllHave(MIDDLE, StateRecord.HISTORY_MAX);
    }
}
