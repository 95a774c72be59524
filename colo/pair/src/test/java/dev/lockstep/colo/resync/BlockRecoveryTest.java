package dev.lockstep.colo.resync;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.colo.resync.Member.LAST;
import static dev.lockstep.colo.resync.Member.SIZE;
import static dev.lockstep.colo.resync.Member.block;
import static dev.lockstep.colo.resync.Member.read;
import static dev.lockstep.colo.resync.Member.unchecked;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.BlockVerdict;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.integrity.PieceCopies;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.primary.MissingChecksums;
import dev.lockstep.colo.primary.Verification;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.replication.Peers;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;

/// Tests which copy of a block a primary with checksums chooses.
class BlockRecoveryTest {
    private static void assertLost(PairDevice primary) throws BlockException {
        assertFalse(BadBlock.tryRead(primary::read, LAST, block(0)));
    }

    private static void resync(PairDevice primary, AttachedPeer peer) throws BlockException {
        new ResyncIo(primary, peer).copy(LAST, block(0), false);
    }

    @Test
    void a_rebuilt_member_recognises_the_good_copy_of_a_returning_one() throws BlockException {
        Member rebuilt = new Member();
        rebuilt.device.discard(0, SIZE);
        PairDevice first = new Member().damage(9).promote();
        resync(first, rebuilt.join(first, false));
        PairDevice second = rebuilt.crash().promote();
        assertLost(second);
        resync(second, new Member().join(second, false));
        assertEquals(1, read(second::read, LAST));
    }

    @Test
    void a_write_fails_rather_than_split_lost_blocks_into_more_ranges_than_a_restart_keeps() throws BlockException {
        int ranges = 24_000;
        long last = 2L * ranges * BLOCK_BYTES;
        Member member = new Member(last + BLOCK_BYTES * 2);
        member.device.markLost(0, member.image.size(), _ -> 0);
        PairDevice primary = member.promote();
        for (long range = 1; range < ranges; range++) {
            primary.zero((2 * range - 1) * BLOCK_BYTES, BLOCK_BYTES, WriteFlag.UNMAP);
        }

        BlockException error = assertThrows(BlockException.class, () -> primary.write(last, block(2), WriteFlag.NONE));
        assertTrue(String.valueOf(error.getMessage()).contains("too many ranges"), error::getMessage);
        assertTrue(BadBlock.isCauseOf(error), "any other I/O error fails the disk");
        primary.write(0, block(2), WriteFlag.NONE);
        primary.write(last, block(3), WriteFlag.DURABLE);

        List<Extent> lost = member.device.badBlocks();
        assertEquals(lost, member.crash().device.badBlocks());
        assertEquals(3, read(member.device::read, last));
    }

    @Test
    void without_checksums_after_a_crash_the_majority_decides_and_then_the_primary() throws BlockException {
        for (int third : new int[] {1, 8}) {
            PairDevice primary = new Member().damage(9).crash().promote();
            new Member().damage(third).crash().join(primary, true);
            resync(primary, new Member().crash().join(primary, true));
            assertEquals(third == 1 ? 1 : 9, read(primary::read, LAST));
        }
    }

    /// Starts a request, and returns when it waits.
    private static <T> FutureTask<T> startWaiting(Callable<T> request) {
        FutureTask<T> task = new FutureTask<>(request);
        Thread thread = Thread.startVirtualThread(task);
        await().until(() -> thread.getState() == Thread.State.TIMED_WAITING);
        return task;
    }

    @Test
    void a_dropped_write_is_outvoted_on_any_member_although_one_returns_late() throws Exception {
        for (int dropping = 0; dropping < 2; dropping++) {
            List<Member> members = List.of(new Member(), new Member(), new Member());
            members.get(dropping).image.discard(0, SIZE);
            PairDevice primary = members.getFirst().crash().promote();
            primary.localCopy.comparison.update(true, true);
            ResyncIo io = new ResyncIo(primary, members.get(1).crash().join(primary, true));
            assertFalse(io.copyZeroes(LAST, BLOCK_BYTES), "the hole may be the dropped write");
            FutureTask<Long> resync = startWaiting(() -> io.copy(LAST, block(0), false));
            members.getLast().crash().join(primary, true);
            primary.localCopy.comparison.update(true, false);
            assertEquals(BLOCK_BYTES, resync.get());
            for (Member member : members) {
                assertEquals(1, read(member.device::read, LAST));
            }
        }
    }

    @Test
    void a_read_of_a_bad_block_waits_for_a_peer_as_long_as_writes_do() throws Exception {
        PairDevice primary = new Member().damage(9).promote();
        primary.permit(Acknowledgement.HOLD);
        FutureTask<Boolean> failing = startWaiting(() -> BadBlock.tryRead(primary::read, LAST, block(0)));
        assertEquals(0, read(primary::read, 0));
        primary.permit(Acknowledgement.LOCAL_ONLY);
        assertFalse(failing.get());

        primary.permit(Acknowledgement.HOLD);
        FutureTask<Integer> reading = startWaiting(() -> read(primary::read, LAST));
        Peers.require(primary, new Member().join(primary, true));
        assertEquals(1, reading.get());
    }

    @Test
    void a_read_does_not_guess_between_two_peers_in_sync() throws BlockException {
        Member own = new Member();
        own.device.markLost(LAST, BLOCK_BYTES, _ -> 0);
        PairDevice primary = own.promote();
        Member good = unchecked(1);
        primary.setInSync(unchecked(9).join(primary, true), true);
        primary.setInSync(good.join(primary, true), true);
        assertLost(primary);
        good.device.adopt(0, SIZE);
        assertEquals(1, read(primary::read, LAST));
    }

    @Test
    void a_rebuild_from_an_unchecked_primary_takes_the_checked_copy() throws BlockException {
        PairDevice primary = unchecked(9).promote();
        primary.setInSync(new Member().join(primary, true), true);
        Member rebuilt = new Member().damage(0);
        resync(primary, rebuilt.join(primary, false));
        assertEquals(List.of(1, 1), List.of(read(primary::read, LAST), read(rebuilt.device::read, LAST)));
    }

    @Test
    void a_rebuilt_copy_of_unverified_data_does_not_win_when_its_source_is_gone() throws BlockException {
        PairDevice primary = unchecked(9).promote();
        Member good = unchecked(1);
        primary.setInSync(good.join(primary, true), true);
        Member rebuilt = new Member().damage(0);
        new ResyncTask(primary, rebuilt.join(primary, false), Optional.empty()).run();
        verify(rebuilt, good, 2);
        assertEquals(1, read(good.device::read, LAST));
    }

    @Test
    void a_resync_to_an_unchecked_member_adds_no_vote_for_the_rot_of_the_primary() throws BlockException {
        for (int rot : new int[] {9, 0}) {
            PairDevice primary = unchecked(rot).promote();
            AttachedPeer good = unchecked(1).join(primary, true);
            primary.setInSync(good, true);
            AttachedPeer returning = unchecked(5).join(primary, false);
            new ResyncTask(primary, returning, Optional.empty()).run();
            assertUndecided(primary, List.of(good, returning));
        }
    }

    @Test
    void a_resync_that_ends_directly_after_its_write_adds_no_vote_either() throws BlockException {
        for (int size : new int[] {SIZE, SIZE - 512}) {
            PairDevice primary = unchecked(9, size).promote();
            AttachedPeer good = unchecked(1, size).join(primary, true);
            primary.setInSync(good, true);
            Member member = unchecked(5, size);
            AttachedPeer lost = Peers.attach(primary, new FilterDevice(member.device) {
                @Override
                public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                    super.write(offset, source, flags);
                    throw new BlockException(BlockException.Kind.IO, "the reply was lost");
                }
            });
            lost.exports = _ -> ScrubDevice.ofSecondary(member.disk(), () -> {});
            assertThrows(
                    BlockException.class,
                    () -> new ResyncIo(primary, lost).copy(LAST, ByteBuffer.allocate(size - LAST), false));

            // The next resync finds equal data, and skips the block.
            assertUndecided(primary, List.of(good, member.join(primary, false)));
        }
    }

    @Test
    void a_disputed_block_is_not_copied_if_the_connection_for_its_mark_fails() throws BlockException {
        PairDevice primary = unchecked(9).promote();
        primary.setInSync(unchecked(1).join(primary, true), true);
        Member member = unchecked(5);
        AttachedPeer returning = member.join(primary, false);
        returning.exports = _ -> {
            throw new BlockException(BlockException.Kind.TIMEOUT, "no answer");
        };
        assertThrows(BlockException.class, () -> resync(primary, returning));
        assertEquals(5, read(member.device::read, LAST));
    }

    private static void assertUndecided(PairDevice primary, List<AttachedPeer> peers) throws BlockException {
        for (AttachedPeer peer : peers) {
            peer.setScrub(new Gate(peer.exports.open(ScrubDevice.EXPORT_SUFFIX)));
        }
        PieceCopies scrubbed = new PieceCopies(primary.localCopy, peers);
        assertFalse(scrubbed.read(LAST, (int) (primary.size() - LAST)));
        for (Voters voters : List.of(Voters.INDEPENDENT, Voters.UNCHECKED)) {
            assertEquals(List.of(BlockVerdict.UNDECIDED), scrubbed.verdicts(voters, BlockVerdict.NONE));
        }
        assertEquals(1, scrubbed.verdicts(Voters.INDEPENDENT, 1).getFirst().right());
    }

    @Test
    void a_partial_write_does_not_make_an_unsettled_block_trusted() throws BlockException {
        PairDevice primary = new Member().damage(9).crash().promote();
        AttachedPeer survivor = new Member().join(primary, true);
        primary.write(LAST + 512, ByteBuffer.allocate(512), WriteFlag.NONE);
        resync(primary, survivor);
        assertEquals(1, read(primary::read, LAST));
    }

    @Test
    void an_unchecked_copy_that_contradicts_the_checksum_repairs_nothing() throws BlockException {
        PairDevice primary = new Member().damage(9).promote();
        Member unchecked = new Member().damage(8);
        unchecked.device.invalidate(0);
        AttachedPeer peer = unchecked.join(primary, true);
        primary.setInSync(peer, true);
        assertLost(primary);
        PieceCopies scrubbed = new PieceCopies(primary.localCopy, List.of(peer));
        assertFalse(scrubbed.read(LAST, BLOCK_BYTES));
        assertTrue(scrubbed.verdicts(Voters.ALL, 1).getFirst().isLost());
        unchecked.damage(1);
        assertEquals(1, read(primary::read, LAST));
    }

    private static void verify(Member first, Member second, int memberCount) throws BlockException {
        PairDevice primary = first.promote();
        AttachedPeer peer = second.join(primary, true);
        peer.setScrub(new Gate(peer.exports.open(ScrubDevice.EXPORT_SUFFIX)));
        List<AttachedPeer> peers = List.of(peer);
        VerifyRequest request = new VerifyRequest(0, true, Voters.UNCHECKED, Optional.empty(), SIZE);
        MissingChecksums missing = MissingChecksums.query(primary, peers, 0, memberCount);
        VerifyStep step =
                new Verification(primary, primary.localCopy.gate, peers, Optional.of("a"), request, missing).run();
        assertEquals(BLOCK_BYTES, step.differingBytes());
    }

    /// Crashes two members, resynchronises the second, and returns their last blocks.
    private static List<Integer> resyncAfterCrash(Member first, Member second) throws BlockException {
        PairDevice primary = first.crash().promote();
        new ResyncTask(primary, second.crash().join(primary, true), Optional.empty()).run();
        assertEquals(read(first.device::read, 0), read(second.device::read, 0));
        return List.of(read(first.device::read, LAST), read(second.device::read, LAST));
    }

    @Test
    void a_resync_keeps_both_copies_of_an_undecided_block_until_it_is_written() throws BlockException {
        for (int rot : new int[] {9, 0}) {
            Member rotten = unchecked(rot);
            Member good = unchecked(1);
            verify(rotten, good, 2);
            rotten.device.write(0, block(2), WriteFlag.DURABLE);
            assertEquals(List.of(rot, 1), resyncAfterCrash(rotten, good));
            assertEquals(List.of(1, rot), resyncAfterCrash(good, rotten));
            rotten.device.write(LAST, block(rot), WriteFlag.DURABLE);
            assertEquals(List.of(rot, rot), resyncAfterCrash(rotten, good));
        }
    }

    @Test
    void a_member_that_may_have_missed_a_write_receives_an_undecided_block() throws BlockException {
        Member first = unchecked(9);
        Member second = unchecked(1);
        verify(first, second, 3);
        assertEquals(List.of(9, 9), resyncAfterCrash(first, second));
        verify(first, unchecked(1), 2);
        assertEquals(List.of(9, 9), resyncAfterCrash(first, new Member()));
    }

    @Test
    void a_copy_that_could_not_be_read_is_not_marked_as_lost() throws BlockException {
        PairDevice primary = new Member().damage(9).promote();
        Member good = new Member();
        AttachedPeer peer = good.join(primary, true);
        peer.gate.fail(new BlockException(BlockException.Kind.GONE, "timed out"));
        assertThrows(BlockException.class, () -> resync(primary, peer));
        assertEquals(1, read(good.device::read, LAST));
    }

    @Test
    void a_resync_to_a_peer_that_cannot_mark_it_names_the_lost_block_before_it_copies() throws BlockException {
        Member source = new Member().damage(9);
        source.device.write(0, block(2), WriteFlag.NONE);
        PairDevice primary = source.promote();
        assertLost(primary);
        MemoryDevice target = new MemoryDevice(SIZE);
        ResyncTask resync = new ResyncTask(primary, Peers.attach(primary, target), Optional.empty());
        String error =
                String.valueOf(assertThrows(BlockException.class, resync::run).getMessage());
        assertTrue(error.contains("offset " + LAST) && error.contains("overwrite the block"), error);
        assertEquals(0, read(target::read, 0));
    }
}
