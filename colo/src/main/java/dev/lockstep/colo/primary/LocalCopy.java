package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.BlockState;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Optional;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Reads the primary's disk. A range that the disk cannot read is taken from another
/// member and rewritten. If no member has a [BadBlock], only its reads fail. The disk counts as failed if the rewrite
/// fails. A truncated or corrupt image is not rewritten, because the extent of its damage is unknown. Thread-safe.
final class LocalCopy {
    /// A rewrite covers whole units of this size, because a disk would have to read the rest of a damaged one.
    private static final int UNIT_BYTES = 4096;

    /// The disk. An error of a request here fails it.
    final Gate gate;

    /// The disk, for writes that replace damaged data with what the snapshots should also have.
    final BlockDevice repairs;

    private final Supplier<Optional<ChecksumDevice>> checksums;
    private final Gate unreported;
    private final OutOfSyncTracker outOfSync;
    private final Supplier<List<AttachedPeer>> peers;
    private final PairListener listener;

    LocalCopy(LocalDisk disk, Supplier<List<AttachedPeer>> peers, PairListener listener) {
        this.gate = disk.gate();
        this.repairs = disk.forRepairs(gate);
        this.unreported = disk.unreported();
        this.outOfSync = disk.outOfSync();
        this.checksums = disk.checksums();
        this.peers = peers;
        this.listener = listener;
    }

    /// Returns the filter on the image; empty if the disk has no checksums.
    Optional<ChecksumDevice> checksums() {
        return checksums.get();
    }

    /// Reads a range that the caller has not locked in [OutOfSyncTracker#ranges].
    void read(long offset, ByteBuffer target) throws BlockException {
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
    void readLocked(long offset, ByteBuffer target) throws BlockException {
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

    private void repair(long offset, ByteBuffer target, BlockException error) throws BlockException {
        int length = target.remaining();
        boolean isFromEqual =
                peers.get().stream().anyMatch(peer -> peer.inSync && readReplacement(peer, offset, target));
        if (!isFromEqual && !readFromSurvivor(offset, target)) {
            if (!BadBlock.isCauseOf(error)) {
                gate.read(offset, target);
            } else if (length > UNIT_BYTES) {
                readEach(offset, target);
            } else {
                throw error;
            }
            return;
        }
        if (BadBlock.isCauseOf(error)) {
            keepIntactBlocks(offset, target.slice());
        }
        listener.localFailed(new PairListener.Failure(Operation.READ, offset, length, error));
        try {
            outOfSync.begin(offset, length);
            (isFromEqual ? repairs : gate).write(offset, target.duplicate(), WriteFlag.DURABLE);
        } catch (BlockException _) {
            // The disk has reported its failure to the state machine, and the read has its data.
        }
        target.position(target.limit());
    }

    /// Puts the blocks that pass the local check over a peer's data, which may have no checksums yet.
    private void keepIntactBlocks(long offset, ByteBuffer data) throws BlockException {
        ChecksumDevice device = checksums().orElse(null);
        ByteBuffer block = ByteBuffer.allocate(UNIT_BYTES);
        for (int at = 0; device != null && at < data.limit(); at += UNIT_BYTES) {
            block.limit(Math.min(UNIT_BYTES, data.limit() - at));
            if (!device.isBad(offset + at)
                    && tryRead(offset + at, block.duplicate()) == null
                    && device.judge(offset + at, block) == BlockState.GOOD) {
                data.put(at, block, 0, block.limit());
            }
        }
    }

    /// Reads block by block, because each may be intact on another member.
    private void readEach(long offset, ByteBuffer target) throws BlockException {
        for (long at = offset; target.hasRemaining(); at += UNIT_BYTES) {
            int length = Math.min(UNIT_BYTES, target.remaining());
            readLocked(at, target.slice(target.position(), length));
            target.position(target.position() + length);
        }
    }

    /// Whether a write needs [#checkEdges]. It does not block.
    private boolean hasEdges(long offset, long length) {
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
    void checkEdges(long offset, long length) throws BlockException {
        if (!hasEdges(offset, length)) {
            return;
        }
        ByteBuffer probe = CopyBuffers.take();
        try {
            for (long edge : new long[] {offset, offset + length}) {
                if (edge % UNIT_BYTES != 0
                        && edge < gate.size()
                        && !gate.readNow(edge, probe.clear().limit(1))) {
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

    /// Marks a locked range in the write-intent bitmap.
    void mark(long offset, long length) throws BlockException {
        outOfSync.begin(offset, length);
    }

    List<AttachedPeer> peersOtherThan(AttachedPeer peer) {
        return peers.get().stream().filter(it -> !it.equals(peer)).toList();
    }

    /// Corrects a locked range on the local disk and on some peers. A peer that fails is lost.
    void replace(long offset, ByteBuffer data, List<AttachedPeer> others) throws BlockException {
        mark(offset, data.remaining());
        for (AttachedPeer other : others) {
            try {
                other.gate.write(offset, data.duplicate(), WriteFlag.NONE);
            } catch (BlockException e) {
                lose(other, offset, data.remaining(), e);
            }
        }
        repairs.write(offset, data.duplicate(), WriteFlag.NONE);
    }

    /// Ends the session of a peer that may differ in a marked range.
    void lose(AttachedPeer peer, long offset, long length, BlockException cause) {
        peer.lose(new PairListener.Failure(Operation.WRITE, offset, length, cause), listener);
    }

    /// Reads from a member that is being reconciled. It may differ in a write that was never acknowledged, so the
    /// other members are then lost, and compare the range when they join again.
    private boolean readFromSurvivor(long offset, ByteBuffer target) throws BlockException {
        List<AttachedPeer> all = peers.get();
        for (AttachedPeer source : all) {
            if (source.repairSource && readReplacement(source, offset, target)) {
                outOfSync.begin(offset, target.remaining());
                BlockException cause =
                        new BlockException(Kind.GONE, "the primary has repaired a range from " + source.member);
                PairListener.Failure failure =
                        new PairListener.Failure(Operation.READ, offset, target.remaining(), cause);
                all.stream().filter(peer -> !peer.equals(source)).forEach(peer -> peer.lose(failure, listener));
                return true;
            }
        }
        return false;
    }

    /// Reads a peer's copy of a range without moving the buffer's position. Returns false if that fails, or if a local
    /// checksum refutes a block that the peer has not checked, and may have lost.
    boolean readReplacement(AttachedPeer peer, long offset, ByteBuffer target) {
        ChecksumDevice device = checksums().orElse(null);
        ByteBuffer data = target.slice();
        try {
            peer.gate.read(offset, data.duplicate());
            for (int at = 0; device != null && at < data.limit(); at += UNIT_BYTES) {
                if (device.refutes(offset + at, data.position(at))) {
                    try (BlockDevice scrub = peer.exports.open(ScrubDevice.EXPORT_SUFFIX)) {
                        if (ScrubDevice.nextUnchecked(scrub, offset + at) == offset + at) {
                            return false;
                        }
                    }
                }
            }
            return true;
        } catch (BlockException _) {
            // The peer reports its own failure, or runs a release without checksums.
            return false;
        }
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
