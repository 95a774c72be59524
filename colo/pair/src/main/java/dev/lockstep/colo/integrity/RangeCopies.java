package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.BlockCopy;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockCopy.Proof;
import dev.lockstep.block.checksum.BlockVerdict;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;

/// Collects the evidence for a [BlockVerdict] during a read or a resync. Not thread-safe.
///
/// The range has whole blocks, which are counted from its start, and the caller has locked it. Copy 0 is the primary's,
/// and the peers' follow.
public final class RangeCopies {
    private final LocalCopy local;
    private final long offset;
    private final ByteBuffer own;
    private final List<PeerCopy> copies;

    /// Reads the peers' data.
    ///
    /// @param own the primary's data, from index 0 on
    RangeCopies(LocalCopy local, List<AttachedPeer> peers, long offset, ByteBuffer own) {
        this.local = local;
        this.offset = offset;
        this.own = own;
        copies = peers.stream().map(it -> new PeerCopy(it, offset, own.limit())).toList();
    }

    /// Returns a block of data that begins at index 0. The last one may be partial.
    public static ByteBuffer block(ByteBuffer data, int block) {
        return blocks(data, block, block + 1);
    }

    /// Returns the blocks from `from` to before `to` of data that begins at index 0.
    static ByteBuffer blocks(ByteBuffer data, int from, int to) {
        return data.slice(from * BLOCK_BYTES, Math.min(data.limit(), to * BLOCK_BYTES) - from * BLOCK_BYTES);
    }

    /// Returns what is known about each copy of a block. The peers' checksums are queried only if there is a conflict.
    ///
    /// @param ownCheck what the primary's checksum shows
    List<BlockCopy> evidence(int block, Check ownCheck) throws BlockException {
        List<ByteBuffer> contents = new ArrayList<>(ownCheck == Check.BAD ? List.of() : List.of(block(own, block)));
        copies.stream().filter(it -> it.isReadable(block)).forEach(it -> contents.add(it.block(block)));
        boolean agree = contents.stream().allMatch(it -> it.equals(contents.getFirst()));
        List<BlockCopy> evidence = new ArrayList<>(List.of(BlockCopy.of(0, ownCheck)));
        for (PeerCopy copy : copies) {
            if (copy.isReadable(block)) {
                Proof proof = local.weigh(offset + (long) block * BLOCK_BYTES, copy.block(block));
                boolean needsCheck = copy.isCurrent && (!agree || proof == Proof.REFUTED);
                evidence.add(new BlockCopy(
                        contents.indexOf(copy.block(block)),
                        needsCheck ? copy.check(block, proof) : Check.UNCHECKED,
                        proof,
                        copy.isCurrent));
            } else {
                evidence.add(BlockCopy.BAD);
            }
        }
        return evidence;
    }

    /// Adds the copy of a resync's target to the [#evidence] if a current peer has the same data, which shows that the
    /// target has missed no write to the block. Returns whether it has been added.
    boolean addVote(int block, PeerCopy target, List<BlockCopy> evidence) {
        for (int index = 1; index <= copies.size() && target.isReadable(block); index++) {
            PeerCopy copy = copy(index);
            if (copy.isCurrent && copy.isReadable(block) && copy.block(block).equals(target.block(block))) {
                return evidence.add(BlockCopy.of(evidence.get(index).content(), target.check(block, Proof.NONE)));
            }
        }
        return false;
    }

    /// Returns the copy to prefer for a block that the primary lacks. Peers that are being reconciled may differ in a
    /// write that was never acknowledged, so any will do. Between peers in sync there is no preference.
    int anyDuringResync(int block) {
        List<PeerCopy> current = copies.stream()
                .filter(it -> it.isCurrent && it.isReadable(block))
                .toList();
        List<PeerCopy> inSync = current.stream().filter(it -> it.isInSync).toList();
        return current.isEmpty() || inSync.size() > 1
                ? BlockVerdict.NONE
                : 1 + copies.indexOf((inSync.isEmpty() ? current : inSync).getFirst());
    }

    /// Returns a peer's copy by its index in a verdict.
    PeerCopy copy(int index) {
        return copies.get(index - 1);
    }

    /// Returns the peers that have the right data, given a verdict that has decided.
    List<AttachedPeer> holders(BlockVerdict verdict) {
        return IntStream.rangeClosed(1, copies.size())
                .filter(index -> !verdict.wrong().contains(index))
                .mapToObj(index -> copy(index).peer)
                .toList();
    }
}
