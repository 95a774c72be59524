package dev.lockstep.colo.resync;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.colo.resync.Member.LAST;
import static dev.lockstep.colo.resync.Member.SIZE;
import static dev.lockstep.colo.resync.Member.block;
import static dev.lockstep.colo.resync.Member.read;
import static dev.lockstep.colo.resync.Member.unchecked;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.primary.MissingChecksums;
import dev.lockstep.colo.primary.Verification;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests what a pair's primary concludes from the checksums that it has stored in a range that is still unchecked.
class UncheckedPairTest {
    /// The states in which a stored checksum describes the last write, although it is not confirmed.
    enum Start {
        FILE,
        BLOCK_DEVICE,
        CHECKED_BLOCK_DEVICE
    }

    /// The events after which the disk may rightly be newer than its checksums.
    enum Outdating {
        CRASH,
        SERVED_ALONE,
        ACCEPTED_CHANGE,
        FAILED_SYNC
    }

    private static Member restart(Member node) throws BlockException {
        node.isPair = true;
        node.device.stop();
        node.device = node.open();
        return node;
    }

    /// Returns a node whose last block has a value, and no checksum.
    private static Member withoutChecksum(int value) throws BlockException {
        return restart(unchecked(value));
    }

    /// Returns a node that has received the value 1 for its last block, as from a resync, and has been restarted.
    private static Member written(Start start) throws BlockException {
        Member node = start == Start.CHECKED_BLOCK_DEVICE ? new Member() : unchecked(7);
        node.device.write(LAST, block(1), WriteFlag.NONE);
        restart(node);
        if (start != Start.FILE) {
            node.device.unsettle();
        }
        return node;
    }

    private static AttachedPeer connect(PairDevice primary, Member secondary) throws BlockException {
        AttachedPeer peer = secondary.join(primary, true);
        primary.setInSync(peer, true);
        peer.setScrub(new Gate(peer.exports.open(ScrubDevice.EXPORT_SUFFIX)));
        return peer;
    }

    /// Runs the background comparison, and returns how many bytes still differ.
    private static long backfill(PairDevice primary, AttachedPeer peer) throws BlockException {
        VerifyRequest request = new VerifyRequest(LAST, true, Voters.UNCHECKED, Optional.empty(), SIZE);
        MissingChecksums missing = MissingChecksums.query(primary, List.of(peer), 0, 2);
        return new Verification(primary, primary.localCopy.gate, List.of(peer), Optional.empty(), request, missing)
                .run()
                .differingBytes();
    }

    /// Reads the last block as a server does, which first tries not to block.
    private static int serve(PairDevice primary) throws BlockException {
        ByteBuffer data = block(0);
        return primary.readNow(LAST, data) ? data.getInt(0) : read(primary::read, LAST);
    }

    @ParameterizedTest
    @EnumSource
    void a_wiped_secondary_serves_its_peers_data_after_a_switchover(Start start) throws BlockException {
        Member wiped = written(start).damage(0);
        Member good = withoutChecksum(1);
        PairDevice former = good.promote();
        assertEquals(SIZE / 2, backfill(former, connect(former, wiped)));

        PairDevice primary = wiped.promote();
        connect(primary, good);

        assertEquals(1, serve(primary));
        assertEquals(1, read(wiped.image::read, LAST));
        assertEquals(1, wiped.device.integrity().repairedBlocks());
        assertEquals(0, wiped.device.integrity().mismatchedBlocks());
    }

    @ParameterizedTest
    @EnumSource
    void the_comparison_restores_what_the_primary_has_last_written(Start start) throws BlockException {
        Member rotten = written(start).damage(9);
        PairDevice primary = rotten.promote();

        assertEquals(0, backfill(primary, connect(primary, withoutChecksum(1))));

        assertEquals(1, read(rotten.image::read, LAST));
    }

    @Test
    void a_write_to_a_part_of_a_damaged_block_keeps_the_rest_of_the_last_write() throws BlockException {
        Member rotten = written(Start.FILE).damage(9);
        PairDevice primary = rotten.promote();
        connect(primary, withoutChecksum(1));

        primary.localCopy.checkEdges(LAST + 512, 512);

        assertEquals(1, read(rotten.image::read, LAST));
    }

    /// The secondary still has the data that the primary's checksum describes.
    @ParameterizedTest
    @EnumSource
    void a_checksum_that_may_be_outdated_undoes_no_change(Outdating event) throws BlockException {
        Member changed = written(Start.BLOCK_DEVICE).damage(2);
        switch (event) {
            case CRASH -> changed.crash();
            case SERVED_ALONE -> changed.device.uncheckUnsettled();
            case ACCEPTED_CHANGE -> changed.device.acceptChanges();
            case FAILED_SYNC -> changed.device.fileReopened();
        }
        for (int starts = 0; starts < 2; starts++) {
            PairDevice primary = changed.promote();
            AttachedPeer peer = connect(primary, withoutChecksum(1));
            assertEquals(2, serve(primary));
            assertEquals(SIZE / 2, backfill(primary, peer));
            assertEquals(2, serve(primary));
            restart(changed).device.unsettle();
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {2, 3})
    void a_mismatch_stays_if_the_peer_lacks_the_last_write_and_counts_if_the_copies_differ(int onPeer)
            throws BlockException {
        Member changed = written(Start.BLOCK_DEVICE).damage(2);
        PairDevice primary = changed.promote();
        connect(primary, withoutChecksum(onPeer));

        assertEquals(2, serve(primary));
        assertEquals(onPeer == 2 ? 0 : 1, changed.device.integrity().mismatchedBlocks());
    }

    @ParameterizedTest
    @EnumSource
    void a_node_counts_the_mismatches_that_it_serves_alone(Start start) throws BlockException {
        Member wiped = written(start).damage(0);
        wiped.device.uncheckUnsettled();
        PairDevice primary = restart(wiped).promote();
        assertEquals(0, read(primary::read, LAST - BLOCK_BYTES));
        assertEquals(0, wiped.device.integrity().mismatchedBlocks());

        assertEquals(0, serve(primary));

        assertEquals(1, wiped.device.integrity().mismatchedBlocks());
    }

    @Test
    void a_write_whose_checksum_a_crash_has_lost_counts_as_no_mismatch() throws BlockException {
        Member node = written(Start.FILE);
        node.device.write(LAST, block(2), WriteFlag.NONE);
        node.device.flush();
        node.crash();

        for (int starts = 0; starts < 2; starts++) {
            assertEquals(2, serve(node.promote()));
            assertEquals(0, node.device.integrity().mismatchedBlocks());
            assertEquals(0, node.device.evidence().acceptedMismatches());
            restart(node).device.unsettle();
            node.device.uncheckUnsettled();
        }
    }

    @Test
    void a_resync_counts_unchecked_data_that_replaces_a_matching_copy_on_a_block_device() throws BlockException {
        Member rotten = withoutChecksum(9);
        PairDevice primary = rotten.promote();
        AttachedPeer peer = written(Start.CHECKED_BLOCK_DEVICE).join(primary, false);

        new ResyncIo(primary, peer).copy(LAST, block(0), false);

        assertEquals(1, rotten.device.integrity().overwrittenBlocks());
    }
}
