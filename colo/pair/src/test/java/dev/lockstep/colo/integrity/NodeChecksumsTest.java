package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.colo.store.StateFiles;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests what a member knows about its bad blocks after its checksum file has been destroyed.
class NodeChecksumsTest {
    private static final int DAMAGED = 0;
    private static final int LOST = 2 * BLOCK_BYTES;
    private static final int INTACT = 4 * BLOCK_BYTES;

    @TempDir
    Path directory;

    private Path checksumFile;
    private Path badBlockFile;
    private ColoMonitor monitor;
    private PairNodes nodes;
    private StateFile stateFile;
    private NodeChecksums checksums;
    private Enrolment enrolment;

    @BeforeEach
    void create() throws IOException {
        checksumFile = directory.resolve("state.crc");
        badBlockFile = directory.resolve("state.bad");
        Files.write(directory.resolve("disk"), new byte[1 << 20]);
        start();
        for (int offset : new int[] {DAMAGED, LOST, INTACT}) {
            write(offset, 1);
        }
        device().adopt(0, device().size());
    }

    private void start() throws IOException {
        start(false);
    }

    private void start(boolean isPair) throws IOException {
        Disks disks = Disks.lone(directory.resolve("disk"), "raw");
        Path state = directory.resolve(isPair ? "pair" : "state");
        List<Member> members = Stream.of("a", "b", "c")
                .map(it -> new Member(it, it + ":10809", it + ":10810"))
                .toList();
        monitor = new ColoMonitor(() -> {
            throw new UnsupportedOperationException();
        });
        stateFile = StateFiles.open(state, disks);
        nodes = new PairNodes(monitor.daemon(), "vm1", disks);
        checksums = new NodeChecksums(
                new NodeChecksums.Settings(state, !isPair, false, false), nodes, stateFile, List::of, _ -> {});
        checksums.start(_ -> {});
        enrolment = new Enrolment("a", Optional.of(Membership.first("a", members, 2)));
        storeState();
    }

    private void storeState() throws IOException {
        stateFile.store(
                new DurableRecord(Standing.FOLLOWING, Identity.first(new Nonce(1, 2)), true, false),
                DiskIdentity.SAME,
                Optional.empty(),
                Optional.of(enrolment),
                0,
                0);
    }

    @AfterEach
    void stop() throws IOException {
        monitor.close();
        checksums.close();
        nodes.close();
        stateFile.close();
    }

    private void restartWithoutChecksums() throws IOException {
        checksums.abandon();
        stop();
        Files.delete(checksumFile);
        start();
    }

    private ChecksumDevice device() {
        return checksums.device().orElseThrow();
    }

    private void write(int offset, int value) throws BlockException {
        checksums.disk().write(offset, ByteBuffer.allocate(BLOCK_BYTES).put(0, (byte) value), WriteFlag.DURABLE);
    }

    private int read(int offset) throws BlockException {
        return DiskModel.read(checksums.disk(), offset, 1)[0];
    }

    private void assertBad(int offset) throws BlockException {
        assertFalse(BadBlock.tryRead(checksums.disk()::read, offset, ByteBuffer.allocate(BLOCK_BYTES)));
    }

    private void spoilBlocks() throws BlockException {
        nodes.disk().write(DAMAGED, ByteBuffer.wrap(new byte[] {9}), WriteFlag.NONE);
        assertBad(DAMAGED);
        device().markLost(LOST, BLOCK_BYTES, _ -> 0);
    }

    @ParameterizedTest
    @CsvSource({"deleted, false", "deleted, true", "truncated, false", "overwritten, true"})
    void bad_blocks_outlast_the_checksum_file(String fate, boolean crashes) throws IOException {
        spoilBlocks();
        // In the first run, the sequence number of the state file equals the label of a missing header.
        for (int run = 0; run < 2; run++) {
            if (crashes) {
                checksums.abandon();
            }
            stop();
            switch (fate) {
                case "deleted" -> Files.delete(checksumFile);
                case "truncated" -> Files.write(checksumFile, new byte[0]);
                default -> Files.write(checksumFile, new byte[2 << 20], StandardOpenOption.WRITE);
            }
            start();
            device().adopt(0, device().size());
            assertBad(DAMAGED);
            assertBad(LOST);
            assertEquals(1, read(INTACT));
        }
    }

    @Test
    void bad_blocks_outlast_the_restore_of_an_earlier_checksum_file() throws IOException {
        device().sync();
        byte[] earlier = Files.readAllBytes(checksumFile);
        stop();
        start();
        spoilBlocks();
        stop();
        Files.write(checksumFile, earlier);
        start();
        assertBad(DAMAGED);
        assertBad(LOST);
        assertEquals(1, read(INTACT));
    }

    @ParameterizedTest
    @CsvSource({"true, false", "true, true", "false, false"})
    void an_earlier_checksum_file_of_the_same_run_is_not_trusted(boolean losesBlocks, boolean crashes)
            throws IOException {
        device().sync();
        byte[] earlier = Files.readAllBytes(checksumFile);
        write(INTACT, 2);
        if (losesBlocks) {
            spoilBlocks();
        }
        device().sync();
        storeState();
        if (crashes) {
            checksums.abandon();
        }
        stop();
        Files.write(checksumFile, earlier);
        start();
        assertEquals(2, read(INTACT));
        if (losesBlocks) {
            assertBad(DAMAGED);
            assertBad(LOST);
        }
    }

    @Test
    void checksums_stay_valid_after_a_crash() throws IOException {
        device().sync();
        storeState();
        write(INTACT, 2);
        device().sync();
        checksums.abandon();
        stop();
        start();
        assertEquals(List.of(), device().unchecked());
    }

    @Test
    void a_converted_pair_still_compares_its_unsettled_blocks() throws IOException {
        stop();
        start(true);
        device().adopt(0, device().size());
        device().unsettle();

        checksums.beforeStore(Optional.of(enrolment));
        assertTrue(device().settle());

        assertEquals(device().size(), device().integrity().uncheckedBytes());
    }

    @Test
    void a_rewritten_block_is_not_lost_again() throws IOException {
        spoilBlocks();
        write(LOST, 1);
        restartWithoutChecksums();
        assertBad(DAMAGED);
        assertEquals(1, read(LOST));

        write(DAMAGED, 2);
        assertFalse(Files.exists(badBlockFile));
        restartWithoutChecksums();
        assertEquals(2, read(DAMAGED));
    }

    @Test
    void a_block_that_was_repaired_in_the_image_is_accepted_without_the_checksum_file() throws IOException {
        spoilBlocks();
        device().sync();
        nodes.disk().write(DAMAGED, ByteBuffer.wrap(new byte[] {1}), WriteFlag.DURABLE);
        restartWithoutChecksums();
        assertEquals(1, read(DAMAGED));
        assertBad(LOST);
    }

    @Test
    void the_header_protects_its_bad_blocks_if_their_copy_is_unreadable() throws IOException {
        spoilBlocks();
        device().sync();
        byte[] earlier = Files.readAllBytes(checksumFile);
        stop();
        start();
        stop();
        Files.write(checksumFile, earlier);
        Files.delete(badBlockFile);
        Files.createDirectory(badBlockFile);
        start();
        assertBad(DAMAGED);
        assertBad(LOST);
    }

    @Test
    void a_failed_copy_fails_no_request_and_is_repeated() throws IOException {
        Files.createDirectory(badBlockFile);
        spoilBlocks();
        Files.delete(badBlockFile);
        device().sync();
        restartWithoutChecksums();
        assertBad(LOST);
    }

    @Test
    void a_node_that_cannot_create_its_checksums_warns_until_it_is_restarted() throws IOException {
        stop();
        Path obstacle = Files.createDirectory(directory.resolve("pair.crc"));
        start(true);
        ChecksumWarning warning = checksums.warning().orElseThrow();
        assertTrue(warning.text().startsWith("reads are not checked"));
        assertTrue(warning.disabled());
        stop();
        Files.delete(obstacle);
        start(true);
        assertEquals(Optional.empty(), checksums.warning());
    }

    @Test
    void an_unreadable_copy_prevents_the_start_until_it_is_deleted() throws IOException {
        Files.createDirectory(badBlockFile);
        String error = String.valueOf(
                assertThrows(IOException.class, this::restartWithoutChecksums).getMessage());
        assertTrue(error.contains("delete " + badBlockFile), error);
        stop();
        Files.delete(badBlockFile);
        start();
        assertEquals(1, read(INTACT));
    }
}
