package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.BlockCopy;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockVerdict;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Handles the blocks that fail their check on the primary or on one peer, as [BlockVerdict] decides.
///
/// A range begins at a block, and its buffer at index 0. The caller has locked it in [OutOfSyncTracker#ranges].
public final class BlockRecovery {
    /// The number of overwritten blocks from which their offsets are no longer logged.
    private static final long LOGGED_BLOCKS_MAX = 10_000;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final LocalCopy local;
    private final AttachedPeer peer;

    public BlockRecovery(LocalCopy local, AttachedPeer peer) {
        this.local = local;
        this.peer = peer;
    }

    private static ByteBuffer block(ByteBuffer data, int index) {
        return data.slice(index, Math.min(BLOCK_BYTES, data.limit() - index));
    }

    /// Whether the primary has an undecided block in a range. It does not block.
    public boolean hasUndecided(long offset, long length) {
        return !local.replacesPeer()
                && local.checksums()
                        .filter(it -> it.isUndecided(offset, length))
                        .isPresent();
    }

    /// Returns the primary's undecided blocks in a range, counted from its start. It does not block.
    public BitSet undecidedLocally(long offset, int length) {
        BitSet blocks = new BitSet();
        for (int at = 0; at < length && hasUndecided(offset + at, length - at); at += BLOCK_BYTES) {
            blocks.set(at / BLOCK_BYTES, hasUndecided(offset + at, 1));
        }
        return blocks;
    }

    /// Removes the primary's undecided blocks from the differing parts of a range, if the peer has missed no write to
    /// them. Either disk may have the only good copy.
    public void omitUndecided(long offset, int length, List<Side.Range> differing) throws BlockException {
        BitSet kept = undecidedLocally(offset, length);
        // After a crash, the record may have outlasted a write.
        boolean isCurrent = peer.repairSource
                && local.checksums()
                        .filter(it -> it.isUnsettled(offset, length))
                        .isEmpty();
        if (!kept.isEmpty() && !isCurrent) {
            try (BlockDevice scrub = peer.exports.open(ScrubDevice.EXPORT_SUFFIX)) {
                kept.and(ScrubDevice.undecided(scrub, offset, length));
            }
        }
        omit(offset, kept, differing);
    }

    private static void omit(long offset, BitSet blocks, List<Side.Range> differing) {
        if (!blocks.isEmpty()) {
            BitSet bytes = bytes(offset, differing);
            blocks.stream().forEach(block -> bytes.clear(block * BLOCK_BYTES, (block + 1) * BLOCK_BYTES));
            differing.clear();
            OutOfSyncTracker.forEachRun(bytes, (from, to) -> differing.add(new Side.Range(offset + from, to - from)));
        }
    }

    private static BitSet bytes(long offset, List<Side.Range> ranges) {
        BitSet bytes = new BitSet();
        ranges.forEach(it -> bytes.set((int) (it.offset() - offset), (int) (it.offset() + it.length() - offset)));
        return bytes;
    }

    /// Reads a range in which the primary has bad blocks. One that no peer can supply is marked as lost on this peer.
    ///
    /// @param readable receives the other parts of the range
    public void readAroundBadBlocks(long offset, ByteBuffer data, List<Side.Range> readable) throws BlockException {
        BitSet lost = new BitSet();
        for (int at = 0; at < data.limit(); at += BLOCK_BYTES) {
            ByteBuffer block = block(data, at);
            lost.set(at, at + block.limit(), !BadBlock.tryRead(local::readLocked, offset + at, block));
        }
        if (!lost.isEmpty()) {
            markLost(offset, lost);
        }
        lost.flip(0, data.limit());
        OutOfSyncTracker.forEachRun(lost, (from, to) -> readable.add(new Side.Range(offset + from, to - from)));
    }

    private void markLost(long offset, BitSet bytes) throws BlockException {
        // A drive that has failed as a whole fails this too, and has lost no single blocks.
        local.gate.flush();
        BlockException disconnected = peer.gate.failure();
        if (disconnected != null) {
            // The peer's copy has not been read, and may be good.
            throw disconnected;
        }
        // A held write may reach the peer before the mark does, and must then be repeated.
        local.mark(offset, bytes.length());
        try (BlockDevice export = peer.exports.open(RecoveryExport.EXPORT_SUFFIX)) {
            for (int from = bytes.nextSetBit(0), to; from >= 0; from = bytes.nextSetBit(to)) {
                to = bytes.nextClearBit(from);
                export.write(offset + from, proofs(offset + from, to - from), WriteFlag.NONE);
            }
        } catch (BlockException e) {
            throw new BlockException(
                    e.kind(),
                    "cannot mark the block at offset %d as lost on %s: %s; overwrite the block"
                            .formatted(offset + bytes.nextSetBit(0), peer.member, e.getMessage()),
                    e);
        }
    }

    /// Returns the data of the write that marks a range as lost.
    private ByteBuffer proofs(long offset, int length) throws BlockException {
        ChecksumDevice checksums = local.checksums().orElse(null);
        ByteBuffer proofs = ByteBuffer.allocate(length);
        for (int at = 0; checksums != null && at + Integer.BYTES <= length; at += BLOCK_BYTES) {
            proofs.putInt(at, checksums.evidence().proof(offset + at));
        }
        return proofs;
    }

    /// Whether another copy of a range may have better evidence than the primary's. It does not block.
    public boolean needsVerdict(long offset, long length) {
        return local.checksums()
                .filter(it -> local.comparison.isRunning()
                        || (it.evidence().hasUnverified(offset, length)
                                && !witnesses(it, offset, length).isEmpty()))
                .isPresent();
    }

    /// Returns the peers whose copies count. One that is not in sync may differ in a write that was never acknowledged,
    /// so it counts only against data that a crash has left in doubt.
    private List<AttachedPeer> witnesses(ChecksumDevice checksums, long offset, long length) {
        boolean followsCrash = local.comparison.isRunning() || checksums.isUnsettled(offset, length);
        return local.peers().stream()
                .filter(it -> !it.wasOutdated && (it.inSync || (it.repairSource && followsCrash)))
                .toList();
    }

    /// Replaces the differing blocks in which the primary is wrong, in the buffer and on all disks. The caller's lock
    /// is exclusive.
    ///
    /// A block in which nothing decides between the primary and a peer in sync is durably recorded as undecided on
    /// them, before any copy of it is made. Whichever member becomes the primary then keeps the others' versions.
    ///
    /// @param differing loses the undecided blocks in which this peer has the version of a peer in sync
    /// @return the undecided blocks, counted from the offset
    public BitSet correctPrimary(long offset, ByteBuffer data, List<Side.Range> differing) throws BlockException {
        ChecksumDevice checksums = local.checksums().orElse(null);
        BitSet disputed = new BitSet();
        if (checksums == null || differing.isEmpty()) {
            return disputed;
        }
        local.comparison.awaitVoters();
        List<AttachedPeer> witnesses = witnesses(checksums, offset, data.limit());
        RangeCopies copies = new RangeCopies(local, witnesses, offset, data);
        BlockRewrites rewrites = new BlockRewrites(offset, data);
        BitSet kept = new BitSet();
        PeerCopy target = null;
        boolean serves = !local.comparison.isRunning();
        boolean allInSync = witnesses.stream().allMatch(it -> it.inSync);
        for (Side.Range range : differing) {
            for (long at = range.offset(); at < range.offset() + range.length(); at += BLOCK_BYTES) {
                int block = (int) ((at - offset) / BLOCK_BYTES);
                Check own = checksums.evidence().check(at, RangeCopies.block(data, block));
                if (serves && own == Check.CHECKED) {
                    continue;
                }
                // A peer that is not in sync may differ without damage, so one copy must be chosen.
                List<BlockCopy> evidence = copies.evidence(block, own);
                BlockVerdict verdict = allInSync
                        ? BlockVerdict.of(evidence, Voters.INDEPENDENT, BlockVerdict.NONE)
                        : BlockVerdict.of(evidence, Voters.ALL, 0);
                // A block that matches the primary's checksum may be a write which both other drives lack.
                if (!verdict.isDecided()
                        && !witnesses.contains(peer)
                        && !checksums.evidence().matches(at, RangeCopies.block(data, block))) {
                    target = target == null ? new PeerCopy(peer, offset, data.limit()) : target;
                    if (copies.addVote(block, target, evidence)) {
                        verdict = BlockVerdict.of(evidence, Voters.INDEPENDENT, BlockVerdict.NONE);
                        kept.set(block, !verdict.isDecided());
                    }
                }
                if (!verdict.isDecided()) {
                    disputed.set(block);
                } else if (verdict.wrong().contains(0)) {
                    List<AttachedPeer> holders = copies.holders(verdict);
                    boolean restores = serves
                            && (own == Check.UNSETTLED || holders.stream().anyMatch(it -> it.inSync));
                    rewrites.add(block, copies.copy(verdict.right()).block(block), restores, holders);
                }
            }
        }
        BlockException ended = peer.gate.failure();
        if (ended != null) {
            throw ended;
        }
        for (BlockRewrites.Run run : rewrites.runs()) {
            local.replace(run);
        }
        if (!disputed.isEmpty()) {
            for (AttachedPeer witness : witnesses) {
                sendForEach(witness, offset, disputed, ScrubDevice::markUndecided);
            }
            sendForEach(ScrubDevice.ofPrimary(local), offset, disputed, ScrubDevice::markUndecided);
        }
        omit(offset, kept, differing);
        return disputed;
    }

    /// Whether a range has an unchecked block of which no other copy counts. It does not block.
    public boolean hasUnconfirmed(long offset, long length) {
        return !local.replacesPeer()
                && local.checksums()
                        .filter(it -> it.evidence().hasUnchecked(offset, length)
                                && witnesses(it, offset, length).isEmpty())
                        .isPresent();
    }

    /// Counts and logs the blocks in which data without a checksum is about to replace a checked copy on the peer.
    ///
    /// The peer cannot keep them. A write from before the loss of the checksums looks like damage, and a failover
    /// would then lose that write.
    public void reportOverwrites(long offset, ByteBuffer data, List<Side.Range> differing) throws BlockException {
        ChecksumDevice checksums = local.checksums().orElse(null);
        if (checksums == null || !hasUnconfirmed(offset, data.limit())) {
            return;
        }
        BitSet sent = bytes(offset, differing);
        BitSet overwritten = new BitSet();
        PeerCopy target = null;
        for (int block = 0; block * BLOCK_BYTES < data.limit(); block++) {
            long at = offset + (long) block * BLOCK_BYTES;
            ByteBuffer own = RangeCopies.block(data, block);
            if (sent.get(block * BLOCK_BYTES)
                    && checksums.evidence().isUnchecked(at)
                    && !checksums.evidence().matches(at, own)) {
                target = target == null ? new PeerCopy(peer, offset, data.limit()) : target;
                // An empty image has checked zeroes.
                overwritten.set(
                        block,
                        target.isReadable(block)
                                && !target.block(block).equals(own)
                                && !Zeroes.fill(target.block(block))
                                && isVerified(target.check(block, BlockCopy.Proof.NONE)));
            }
        }
        if (!overwritten.isEmpty() && checksums.countOverwrites(overwritten.cardinality()) < LOGGED_BLOCKS_MAX) {
            LOG.warn(
                    "{}: the resync overwrites {} checked blocks between the offsets {} and {} on the peer {} with data"
                            + " that has no checksum; if this node's drive is suspect, check the guest's data there",
                    local.gate.description(),
                    overwritten.cardinality(),
                    offset + (long) overwritten.nextSetBit(0) * BLOCK_BYTES,
                    offset + (long) overwritten.length() * BLOCK_BYTES,
                    peer.member);
        }
    }

    /// A pair on block devices is unsettled after each start, so a copy that matches its checksum counts there too.
    private boolean isVerified(Check check) {
        return check == Check.CHECKED || (check == Check.MATCHING && local.isPair());
    }

    /// Corrects the peer's data in a buffer, before a crashed primary copies it back. The verdict prefers the peer,
    /// which may have newer writes. A disk that is copied back whole may have been restored, and has no vote.
    public void keepRightBlocks(long offset, ByteBuffer ours, ByteBuffer theirs) throws BlockException {
        ChecksumDevice checksums = local.checksums().orElse(null);
        if (checksums == null || local.replacesPeer()) {
            return;
        }
        PeerCopy copy = new PeerCopy(peer, offset, ours.limit());
        for (int at = 0; at < ours.limit(); at += BLOCK_BYTES) {
            ByteBuffer own = block(ours, at);
            if (!own.equals(block(theirs, at)) && checksums.evidence().matches(offset + at, own)) {
                List<BlockCopy> copies = List.of(
                        BlockCopy.of(0, Check.MATCHING),
                        BlockCopy.of(1, copy.check(at / BLOCK_BYTES, BlockCopy.Proof.NONE)));
                if (BlockVerdict.of(copies, Voters.ALL, 1).right() == 0) {
                    block(theirs, at).put(own);
                }
            }
        }
    }

    /// Gives the disputed blocks that the peer is about to receive a checksum there. A write leaves a block unchecked,
    /// and an unchecked copy would vote like an independent one.
    public void adoptDisputed(long offset, BitSet blocks, List<Side.Range> differing) throws BlockException {
        if (!blocks.isEmpty()) {
            BitSet bytes = bytes(offset, differing);
            BitSet sent = new BitSet();
            blocks.stream().filter(block -> bytes.get(block * BLOCK_BYTES)).forEach(sent::set);
            sendForEach(peer, offset, sent, ScrubDevice::adopt);
        }
    }

    /// Records on the peer that the checksums of some blocks prove nothing. Every resync does that for all of the
    /// primary's undecided blocks, so a peer is never in sync with a copy that an interrupted one has left
    /// unmarked.
    public void markDisputed(long offset, BitSet blocks) throws BlockException {
        sendForEach(peer, offset, blocks, ScrubDevice::markUndecided);
    }

    private interface ScrubRequest {
        void send(BlockDevice scrub, long offset, long length) throws BlockException;
    }

    private void sendForEach(AttachedPeer member, long offset, BitSet blocks, ScrubRequest request)
            throws BlockException {
        if (!blocks.isEmpty()) {
            try (BlockDevice scrub = member.exports.open(ScrubDevice.EXPORT_SUFFIX)) {
                sendForEach(scrub, offset, blocks, request);
            }
        }
    }

    private void sendForEach(BlockDevice scrub, long offset, BitSet blocks, ScrubRequest request)
            throws BlockException {
        for (int block : blocks.stream().toArray()) {
            long at = offset + (long) block * BLOCK_BYTES;
            request.send(scrub, at, Math.min(BLOCK_BYTES, local.gate.size() - at));
        }
        scrub.flush();
    }

    /// Rewrites a range on a peer that is in sync, except for the primary's own bad blocks. Searching for those here
    /// would keep the range locked against the writes that replace them.
    public void resend(long offset, int length) throws BlockException {
        List<Extent> bad = local.checksums().map(ChecksumDevice::badBlocks).orElse(List.of());
        ByteBuffer data = ByteBuffer.allocate(length);
        try (BlockDevice repairs = peer.exports.open(LocalDisk.REPAIR_EXPORT_SUFFIX)) {
            for (int at = 0; at < length; at += BLOCK_BYTES) {
                long position = offset + at;
                if (bad.stream().noneMatch(it -> it.offset() <= position && position < it.end())
                        && BadBlock.tryRead(local::readLocked, position, block(data, at))) {
                    local.mark(offset + at, 1);
                    write(repairs, offset + at, block(data, at));
                    markDisputed(position, undecidedLocally(position, 1));
                }
            }
        }
    }

    /// A write that has timed out may still arrive, so the session must end before the range is unlocked.
    private void write(BlockDevice repairs, long offset, ByteBuffer block) throws BlockException {
        try {
            repairs.write(offset, block, WriteFlag.NONE);
        } catch (BlockException e) {
            local.lose(peer, offset, block.limit(), e);
            throw e;
        }
    }
}
