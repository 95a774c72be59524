package dev.lockstep.colo.resync;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.colo.resync.Member.LAST;
import static dev.lockstep.colo.resync.Member.SIZE;
import static dev.lockstep.colo.resync.Member.block;
import static dev.lockstep.colo.resync.Member.read;
import static dev.lockstep.colo.resync.Member.unchecked;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.integrity.BlockChecksums;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.primary.MissingChecksums;
import dev.lockstep.colo.primary.Verification;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.replication.Peers;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that neither a damaged checksum nor a copy of unverified data costs a good copy.
class DamagedEvidenceTest {
    /// The position of the sector that has the last block's checksum.
    private static final int SECTOR = (2 << 20) + 3 * 512;

    /// The first block whose checksum is in that sector. It is a hole.
    private static final int HOLE = SIZE - 128 * BLOCK_BYTES;

    enum Damage {
        GARBAGE,
        ZEROES,
        ONE_BIT,
        OLDER
    }

    /// Returns a member whose last block has changed from 7 to 1, and whose checksums were damaged while it was
    /// stopped.
    private static Member withDamagedChecksums(Damage damage) throws BlockException {
        Member member = written(new Member(), 7);
        ByteBuffer older = ByteBuffer.allocate(512);
        member.file.read(SECTOR, older.duplicate());
        written(member, 1);
        ByteBuffer sector = ByteBuffer.allocate(512);
        member.file.read(SECTOR, sector.duplicate());
        switch (damage) {
            case GARBAGE -> Arrays.fill(sector.array(), (byte) 'g');
            case ZEROES -> Arrays.fill(sector.array(), (byte) 0);
            case ONE_BIT -> sector.array()[511] ^= 4;
            case OLDER -> sector.put(0, older.array());
        }
        member.file.write(SECTOR, sector, WriteFlag.NONE);
        return restart(member);
    }

    private static Member written(Member member, int value) throws BlockException {
        member.device.write(LAST, block(value), WriteFlag.NONE);
        return restart(member);
    }

    private static Member restart(Member member) throws BlockException {
        member.device.stop();
        member.device = member.open();
        return member;
    }

    private static void resync(PairDevice primary, AttachedPeer peer) throws BlockException {
        peer.setChecksums(new Gate(new BlockChecksums(peer.gate)));
        new ResyncTask(primary, peer, Optional.empty()).run();
    }

    private static void assertLast(int value, Member... members) throws BlockException {
        for (Member member : members) {
            assertEquals(value, read(member.device::read, LAST));
            assertEquals(0, read(member.device::read, HOLE));
            assertEquals(List.of(), member.device.badBlocks());
        }
    }

    @ParameterizedTest
    @EnumSource
    void an_equal_copy_on_an_outdated_member_corrects_the_checksums_of_the_primary(Damage damage)
            throws BlockException {
        Member damaged = withDamagedChecksums(damage);
        // Storing the page again must not hide its damage.
        damaged.device.write(HOLE + BLOCK_BYTES, block(2), WriteFlag.NONE);
        PairDevice primary = restart(damaged).promote();
        Member returning = new Member();
        resync(primary, returning.join(primary, false));
        assertLast(1, damaged, returning);
        assertEquals(2, read(returning.device::read, HOLE + BLOCK_BYTES));
    }

    @ParameterizedTest
    @EnumSource
    void a_resync_corrects_the_checksums_of_its_target(Damage damage) throws BlockException {
        Member damaged = withDamagedChecksums(damage);
        PairDevice primary = new Member().promote();
        resync(primary, damaged.join(primary, false));
        assertLast(1, damaged);
    }

    @ParameterizedTest
    @EnumSource
    void a_secondary_corrects_its_checksums_within_a_request(Damage damage) throws BlockException {
        Member damaged = withDamagedChecksums(damage);
        damaged.device.repairFrom(_ -> Map.of((long) LAST, block(1)), _ -> {});
        damaged.device.write(LAST + 512, ByteBuffer.allocate(512), WriteFlag.NONE);
        assertEquals(1, read(damaged.device::read, LAST));
    }

    @ParameterizedTest
    @EnumSource
    void a_damaged_checksum_confirms_no_older_copy_and_is_not_passed_on(Damage damage) throws BlockException {
        Member damaged = withDamagedChecksums(damage);
        PairDevice first = damaged.promote();
        Member outdated = written(new Member(), 7);
        resync(first, outdated.join(first, false));
        assertFalse(BadBlock.tryRead(first::read, LAST, block(0)));
        assertEquals(1, read(damaged.image::read, LAST));

        PairDevice second = restart(outdated).promote();
        resync(second, new Member().join(second, false));
        assertLast(1, outdated);
    }

    @Test
    void an_intact_checksum_reveals_a_dropped_write_although_an_outdated_copy_is_equal() throws BlockException {
        Member dropping = withDamagedChecksums(Damage.GARBAGE);
        PairDevice repairing = dropping.promote();
        resync(repairing, new Member().join(repairing, false));
        dropping.device.evidence().renewSeals();
        assertFalse(dropping.device.evidence().hasDoubtedChecksums());

        PairDevice primary = written(dropping, 2).damage(1).promote();
        Member outdated = new Member();
        resync(primary, outdated.join(primary, false));
        assertFalse(BadBlock.tryRead(primary::read, LAST, block(0)));
        assertFalse(BadBlock.tryRead(outdated.device::read, LAST, block(0)));
    }

    /// Returns the member that has been rebuilt from a primary with rot, beside one with the last good copy.
    private static Member rebuild(int rot, Member good, boolean isInterrupted) throws BlockException {
        PairDevice primary = unchecked(rot).promote();
        primary.setInSync(good.join(primary, true), true);
        Member rebuilt = new Member();
        rebuilt.device.discard(0, SIZE);
        if (isInterrupted) {
            AttachedPeer lost = Peers.attach(primary, new FilterDevice(rebuilt.device) {
                @Override
                public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                    super.write(offset, source, flags);
                    throw new BlockException(BlockException.Kind.IO, "the reply was lost");
                }
            });
            lost.exports = _ -> ScrubDevice.ofSecondary(rebuilt.disk(), () -> {});
            assertThrows(BlockException.class, () -> new ResyncIo(primary, lost).copy(LAST, block(0), false));
        }
        resync(primary, rebuilt.join(primary, false));
        assertEquals(rot, read(rebuilt.device::read, LAST));
        return rebuilt;
    }

    private static void scrub(PairDevice primary, AttachedPeer peer) throws BlockException {
        peer.setScrub(new Gate(peer.exports.open(ScrubDevice.EXPORT_SUFFIX)));
        VerifyRequest request = new VerifyRequest(0, true, Voters.ALL, Optional.empty(), SIZE);
        MissingChecksums missing = MissingChecksums.query(primary, List.of(peer), 0, 3);
        new Verification(primary, primary.localCopy.gate, List.of(peer), Optional.of("a"), request, missing).run();
    }

    @Test
    void a_copy_that_an_interrupted_resync_has_left_does_not_beat_the_last_good_one() throws BlockException {
        Member good = unchecked(1);
        Member rebuilt = rebuild(9, good, true);
        PairDevice primary = good.promote();
        scrub(primary, rebuilt.join(primary, true));
        assertLast(1, good);
    }

    @Test
    void a_hole_that_a_rebuild_has_repeated_does_not_beat_the_last_good_copy() throws BlockException {
        Member good = unchecked(1);
        Member rebuilt = rebuild(0, good, false);
        PairDevice primary = good.promote();
        scrub(primary, rebuilt.join(primary, true));
        assertLast(1, good);
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_rebuilt_member_that_is_elected_keeps_the_last_good_copy(boolean goodStaysCurrent) throws BlockException {
        for (int rot : new int[] {9, 0}) {
            Member good = unchecked(1);
            PairDevice primary = rebuild(rot, good, false).promote();
            AttachedPeer peer = (goodStaysCurrent ? good : good.crash()).join(primary, goodStaysCurrent);
            resync(primary, peer);
            scrub(primary, peer);
            assertLast(1, good);
        }
    }

    /// A primary of release 0.2.0-beta6 has marked only its target.
    @Test
    void an_undecided_block_replaces_no_current_copy_that_lacks_the_mark() throws BlockException {
        Member rebuilt = written(new Member(), 9);
        rebuilt.device.markUndecided(LAST, BLOCK_BYTES);
        PairDevice primary = rebuilt.promote();
        Member good = unchecked(1);
        resync(primary, good.join(primary, true));
        assertLast(1, good);
    }

    @Test
    void the_target_of_a_resync_votes_before_it_is_overwritten() throws BlockException {
        for (int rot : new int[] {9, 0}) {
            Member rotten = unchecked(rot);
            Member good = unchecked(1);
            Member returning = unchecked(1);
            PairDevice primary = rotten.promote();
            primary.setInSync(good.join(primary, true), true);
            resync(primary, returning.join(primary, false));
            assertLast(1, rotten, good, returning);
        }
    }

    @Test
    void a_target_without_a_vote_keeps_the_version_of_a_member_in_sync() throws BlockException {
        Member returning = new Member();
        PairDevice primary = unchecked(9).promote();
        primary.setInSync(unchecked(1).join(primary, true), true);
        resync(primary, returning.join(primary, false));
        assertLast(1, returning);
    }

    @ParameterizedTest
    @ValueSource(ints = {9, 0})
    void unchecked_data_that_replaces_a_checked_copy_is_counted(int rot) throws BlockException {
        Member rotten = unchecked(rot);
        PairDevice primary = rotten.promote();
        resync(primary, new Member().join(primary, false));
        assertEquals(1, rotten.device.integrity().overwrittenBlocks());
    }

    @Test
    void neither_a_write_with_a_checksum_nor_an_unchecked_target_is_counted() throws BlockException {
        for (Member[] pair : new Member[][] {{written(unchecked(1), 2), new Member()}, {unchecked(2), unchecked(1)}}) {
            PairDevice primary = pair[0].promote();
            resync(primary, pair[1].join(primary, false));
            assertLast(2, pair);
            assertEquals(0, pair[0].device.integrity().overwrittenBlocks());
        }
    }

    @Test
    void the_target_does_not_outvote_a_write_that_it_has_missed() throws BlockException {
        Member writer = written(unchecked(1), 2);
        Member returning = unchecked(1);
        PairDevice primary = writer.promote();
        primary.setInSync(unchecked(1).join(primary, true), true);
        resync(primary, returning.join(primary, false));
        assertLast(2, writer, returning);
    }
}
