package dev.lockstep.colo.integrity;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.BlockCopy;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockCopy.Proof;
import dev.lockstep.block.checksum.BlockVerdict;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairListener;
import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Reads the primary's disk. A range that the disk cannot read is taken from another
/// member and rewritten. If no member has a [BadBlock], only its reads fail. The disk counts as failed if the rewrite
/// fails. A truncated or corrupt image is not rewritten, because the extent of its damage is unknown. Thread-safe.
public final class LocalCopy {
    /// A rewrite covers whole units of this size, because a disk would have to read the rest of a damaged one.
    private static final int UNIT_BYTES = 4096;

    /// The disk. An error of a request here fails it.
    public final Gate gate;

    /// The disk, for writes that replace damaged data with what the snapshots should also have.
    public final BlockDevice repairs;

    public final CrashComparison comparison = new CrashComparison();

    private final Supplier<Optional<ChecksumDevice>> checksums;
    private final Gate unreported;
    private final OutOfSyncTracker outOfSync;
    private final Supplier<List<AttachedPeer>> peers;
    private final PairListener listener;
    private final UnsettledReads unsettled;
    private final AtomicLong repairCount = new AtomicLong();

    public LocalCopy(LocalDisk disk, Supplier<List<AttachedPeer>> peers, PairListener listener) {
        this.gate = disk.gate();
        this.repairs = disk.forRepairs(gate);
        this.unreported = disk.unreported();
        this.outOfSync = disk.outOfSync();
        this.checksums = disk.checksums();
        this.peers = peers;
        this.listener = listener;
        unsettled = new UnsettledReads(this, outOfSync);
    }

    /// Returns the filter on the image; empty if the disk has no checksums.
    public Optional<ChecksumDevice> checksums() {
        return checksums.get();
    }

    boolean isPair() {
        return outOfSync.isPair();
    }

    /// Whether a pair's peer is to receive the whole disk, because nothing is known about its data.
    boolean replacesPeer() {
        return isPair() && outOfSync.tracking().needsChecksums();
    }

    /// Reads a range, or returns false if that would block.
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return !unsettled.awaitsResync(offset, target.remaining()) && gate.readNow(offset, target);
    }

    /// Reads a range that the caller has not locked in [OutOfSyncTracker#ranges].
    public void read(long offset, ByteBuffer target) throws BlockException {
        unsettled.correct(offset, target.remaining());
        long mismatches = unsettled.acceptedMismatches();
        readUnlocked(offset, target.duplicate());
        if (unsettled.acceptedMismatches() != mismatches && unsettled.examine(offset, target.remaining())) {
            readUnlocked(offset, target.duplicate());
        }
        target.position(target.limit());
    }

    private void readUnlocked(long offset, ByteBuffer target) throws BlockException {
        BlockException error = tryRead(offset, target);
        if (error == null) {
            return;
        }
        long from = offset / UNIT_BYTES * UNIT_BYTES;
        long end = Math.min(gate.size(), Math.ceilDiv(offset + target.remaining(), UNIT_BYTES) * UNIT_BYTES);
        ByteBuffer units = ByteBuffer.allocate((int) (end - from));
        try (var _ = outOfSync.ranges.shared(from, end - from)) {
            repair(from, units, error);
        }
        target.put(units.slice((int) (offset - from), target.remaining()));
    }

    /// Reads a range that the caller has locked in [OutOfSyncTracker#ranges].
    public void readLocked(long offset, ByteBuffer target) throws BlockException {
        BlockException error = tryRead(offset, target);
        if (error != null) {
            repair(offset, target, error);
        }
    }

    /// Reads a range, and returns the error if it is one that a rewrite may cure. The buffer's position then stays.
    @Nullable
    BlockException tryRead(long offset, ByteBuffer target) throws BlockException {
        try {
            unreported.read(offset, target.duplicate());
            target.position(target.limit());
            return null;
        } catch (BlockException e) {
            if (e.kind() == Kind.IO) {
                return e;
            }
        }
        gate.read(offset, target);
        return null;
    }

    /// Whether the block at an offset is known to be bad. It does not block.
    boolean isBad(long offset) {
        return checksums().filter(it -> it.isBad(offset)).isPresent();
    }

    /// Returns what the local checksum shows about a peer's copy of the block at an offset.
    Proof weigh(long offset, ByteBuffer copy) throws BlockException {
        ChecksumDevice device = checksums().orElse(null);
        return device == null ? Proof.NONE : device.evidence().weigh(offset, copy);
    }

    private void repair(long offset, ByteBuffer target, BlockException error) throws BlockException {
        for (int at = 0; at < target.remaining(); at += PieceCopies.BYTES_MAX) {
            int length = Math.min(PieceCopies.BYTES_MAX, target.remaining() - at);
            repairPiece(offset + at, target.slice(target.position() + at, length), error);
        }
        target.position(target.limit());
    }

    /// Fills a buffer with the blocks that the disk can still read, and takes the others from the peers.
    private void repairPiece(long offset, ByteBuffer data, BlockException error) throws BlockException {
        BitSet bad = new BitSet();
        for (int block = 0; block * UNIT_BYTES < data.limit(); block++) {
            long at = offset + (long) block * UNIT_BYTES;
            bad.set(
                    block,
                    !BadBlock.isCauseOf(error) || isBad(at) || tryRead(at, RangeCopies.block(data, block)) != null);
        }
        for (int from = bad.nextSetBit(0), to; from >= 0; from = bad.nextSetBit(to)) {
            to = bad.nextClearBit(from);
            repairRun(offset + (long) from * UNIT_BYTES, RangeCopies.blocks(data, from, to), error);
        }
    }

    private void repairRun(long offset, ByteBuffer data, BlockException error) throws BlockException {
        RangeCopies copies = new RangeCopies(this, peers(), offset, data);
        BlockRewrites rewrites = new BlockRewrites(offset, data);
        BitSet missing = new BitSet();
        for (int block = 0; block * UNIT_BYTES < data.limit(); block++) {
            List<BlockCopy> evidence = copies.evidence(block, Check.BAD);
            BlockVerdict verdict = BlockVerdict.of(evidence, Voters.INDEPENDENT, copies.anyDuringResync(block));
            if (verdict.isDecided()) {
                List<AttachedPeer> holders = copies.holders(verdict);
                boolean restores = evidence.get(verdict.right()).proof() == Proof.CONFIRMED
                        || holders.stream().anyMatch(it -> it.inSync);
                rewrites.add(block, copies.copy(verdict.right()).block(block), restores, holders);
            } else {
                missing.set(block);
            }
        }
        for (BlockRewrites.Run run : rewrites.runs()) {
            rewrite(run, error);
        }
        if (!BadBlock.isCauseOf(error) && !missing.isEmpty()) {
            gate.read(offset, data.duplicate());
            return;
        }
        for (int block = missing.nextSetBit(0); block >= 0; block = missing.nextSetBit(block + 1)) {
            // The failed read may have ended before this block, or another request may have repaired it.
            gate.read(offset + (long) block * UNIT_BYTES, RangeCopies.block(data, block));
        }
    }

    /// A member that is being reconciled may differ in a write that was never acknowledged. If the data is from there,
    /// the members that lack it are lost, and compare the range when they join again.
    private void rewrite(BlockRewrites.Run run, BlockException error) throws BlockException {
        int length = run.data().limit();
        if (!run.restores()) {
            mark(run.offset(), length);
            BlockException cause = new BlockException(
                    Kind.GONE,
                    "the primary has repaired a range from " + run.holders().getFirst().member);
            PairListener.Failure failure = new PairListener.Failure(Operation.READ, run.offset(), length, cause);
            peersWithout(run).forEach(peer -> peer.lose(failure, listener));
        }
        listener.localFailed(new PairListener.Failure(Operation.READ, run.offset(), length, error));
        try {
            mark(run.offset(), length);
            (run.restores() ? repairs : gate).write(run.offset(), run.data().duplicate(), WriteFlag.DURABLE);
        } catch (BlockException _) {
            // The disk has reported its failure to the state machine, and the read has its data.
        }
    }

    /// Whether a write needs [#checkEdges]. It does not block.
    public boolean hasEdges(long offset, long length) {
        return splitsTooManyRanges(offset, length)
                || ((offset | length) % UNIT_BYTES != 0 && checksums().isPresent());
    }

    private boolean splitsTooManyRanges(long offset, long length) {
        ChecksumDevice device = checksums().orElse(null);
        return device != null && device.splitsTooManyRanges(offset, length);
    }

    /// Repairs the blocks of which a write covers only a part. If the write would split a range of bad blocks that
    /// the members could then no longer list, it also repairs the block before it.
    /// The caller has not locked the range.
    ///
    /// @throws BlockException if one is lost. No disk must then receive the write
    public void checkEdges(long offset, long length) throws BlockException {
        if (!hasEdges(offset, length)) {
            return;
        }
        ByteBuffer probe = CopyBuffers.take();
        try {
            for (long edge : new long[] {offset, offset + length}) {
                if (edge % UNIT_BYTES != 0
                        && edge < gate.size()
                        && !readNow(edge, probe.clear().limit(1))) {
                    read(edge, probe);
                }
            }
            if (splitsTooManyRanges(offset, length)
                    && !BadBlock.tryRead(this::read, offset - 1, probe.clear().limit(1))) {
                throw BadBlock.tooManyRanges(gate.device(), offset, length);
            }
        } finally {
            CopyBuffers.giveBack(probe);
        }
    }

    /// Marks a locked range in the write-intent bitmap, before a repair of any copy.
    public void mark(long offset, long length) throws BlockException {
        repairCount.incrementAndGet();
        outOfSync.begin(offset, length);
    }

    /// Returns a number that increases before each repair.
    public long repairCount() {
        return repairCount.get();
    }

    /// Returns the attached peers.
    List<AttachedPeer> peers() {
        return peers.get();
    }

    private List<AttachedPeer> peersWithout(BlockRewrites.Run run) {
        return peers().stream().filter(it -> !run.holders().contains(it)).toList();
    }

    /// Corrects a locked range on the local disk and on the peers that lack the data. A peer that fails is lost.
    void replace(BlockRewrites.Run run) throws BlockException {
        mark(run.offset(), run.data().limit());
        for (AttachedPeer other : peersWithout(run)) {
            try {
                other.gate.write(run.offset(), run.data().duplicate(), WriteFlag.NONE);
            } catch (BlockException e) {
                lose(other, run.offset(), run.data().limit(), e);
            }
        }
        if (run.restores()) {
            repairs.write(run.offset(), run.data().duplicate(), WriteFlag.NONE);
        }
        // The range must count as changed since the newest snapshot, because a backup may have read the wrong data.
        gate.write(run.offset(), run.data().duplicate(), WriteFlag.NONE);
    }

    /// Ends the session of a peer that may differ in a marked range.
    public void lose(AttachedPeer peer, long offset, long length, BlockException cause) {
        peer.lose(new PairListener.Failure(Operation.WRITE, offset, length, cause), listener);
    }

    /// Reads from a peer without moving the buffer's position, and returns whether that has succeeded.
    static boolean read(BlockDevice peer, long offset, ByteBuffer target) {
        try {
            peer.read(offset, target.duplicate());
            return true;
        } catch (BlockException _) {
            // The peer reports its own failure, and another one may answer.
            return false;
        }
    }
}
