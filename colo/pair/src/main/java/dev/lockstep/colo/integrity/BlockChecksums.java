package dev.lockstep.colo.integrity;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Digests;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Side;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;

/// A read-only device that holds the SHA-256 of each 4 KiB block of a disk, computed when it is read. A secondary
/// exports it beside its target, so that a resync sends only the blocks that differ.
///
/// The checksum of a block that cannot be read is 32 zero bytes. It matches nothing, so the resync rewrites the block.
public final class BlockChecksums implements BlockDevice {
    /// What follows the name of a session's target in the name of this export. Another block size or hash function
    /// needs another name.
    public static final String EXPORT_SUFFIX = "/sha256-4k";

    public static final int BLOCK_BYTES = 4096;
    static final int CHECKSUM_BYTES = 32;
    private static final byte[] OF_ZEROES = Digests.sha256().digest(new byte[BLOCK_BYTES]);

    private final BlockDevice disk;

    /// @param disk its partial last block, if any, has no checksum
    public BlockChecksums(BlockDevice disk) {
        this.disk = disk;
    }

    /// Returns the parts of a range in which a peer's disk may differ from local data, in ascending order. Partial
    /// blocks always count as differing.
    ///
    /// @param checksums the peer's checksums
    /// @param data begins at index 0
    /// @param fill reads the local data into `data` while the peer computes its checksums
    public static List<Side.Range> compare(Gate checksums, long offset, ByteBuffer data, IoAction<BlockException> fill)
            throws BlockException {
        long end = offset + data.remaining();
        long first = Math.ceilDiv(offset, BLOCK_BYTES);
        int blocks = (int) (end / BLOCK_BYTES - first);
        if (blocks <= 0) {
            fill.run();
            return List.of(new Side.Range(offset, end - offset));
        }
        ByteBuffer theirs = ByteBuffer.allocate(blocks * CHECKSUM_BYTES);
        ByteBuffer ours = ByteBuffer.allocate(theirs.capacity());
        Pending pending = checksums.startRead(first * CHECKSUM_BYTES, theirs);
        try {
            fill.run();
            compute(data.slice((int) (first * BLOCK_BYTES - offset), blocks * BLOCK_BYTES), ours);
        } finally {
            pending.await();
        }
        List<Side.Range> differing = new ArrayList<>();
        long from = offset;
        for (int block = 0; block < blocks; block++) {
            int index = block * CHECKSUM_BYTES;
            if (ours.slice(index, CHECKSUM_BYTES).equals(theirs.slice(index, CHECKSUM_BYTES))) {
                long equalAt = (first + block) * BLOCK_BYTES;
                if (from < equalAt) {
                    differing.add(new Side.Range(from, equalAt - from));
                }
                from = equalAt + BLOCK_BYTES;
            }
        }
        if (from < end) {
            differing.add(new Side.Range(from, end - from));
        }
        return List.copyOf(differing);
    }

    /// Returns the checksums of the blocks that begin at index 0. The last one may be partial.
    public static byte[] compute(ByteBuffer blocks) {
        ByteBuffer checksums = ByteBuffer.allocate(Math.ceilDiv(blocks.limit(), BLOCK_BYTES) * CHECKSUM_BYTES);
        compute(blocks, checksums);
        return checksums.array();
    }

    /// Appends the checksums of the blocks that begin at index 0. The last one may be partial.
    static void compute(ByteBuffer blocks, ByteBuffer checksums) {
        MessageDigest digest = Digests.sha256();
        for (int at = 0; at < blocks.limit(); at += BLOCK_BYTES) {
            int length = Math.min(BLOCK_BYTES, blocks.limit() - at);
            if (Zeroes.fill(blocks, at, length)) {
                checksums.put(OF_ZEROES);
            } else {
                digest.update(blocks.slice(at, length));
                checksums.put(digest.digest());
            }
        }
    }

    @Override
    public String description() {
        return "checksums of " + disk.description();
    }

    @Override
    public long size() {
        return disk.size() / BLOCK_BYTES * CHECKSUM_BYTES;
    }

    @Override
    public Capabilities capabilities() {
        return new Capabilities(true, Support.NONE, Support.NONE, Support.NONE, 1, false, BLOCK_BYTES, true);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        if (offset % CHECKSUM_BYTES != 0 || target.remaining() % CHECKSUM_BYTES != 0) {
            throw BlockException.at(
                    Kind.INVALID, this, "read", offset, target.remaining(), "read whole checksums of 32 bytes");
        }
        ByteBuffer data = CopyBuffers.take();
        try {
            for (long at = offset / CHECKSUM_BYTES * BLOCK_BYTES; target.hasRemaining(); at += data.limit()) {
                int blocks = Math.min(CopyBuffers.BYTES / BLOCK_BYTES, target.remaining() / CHECKSUM_BYTES);
                if (tryRead(disk, at, data.clear().limit(blocks * BLOCK_BYTES))) {
                    compute(data, target);
                } else {
                    readEach(at, blocks, target);
                }
            }
        } finally {
            CopyBuffers.giveBack(data);
        }
    }

    /// Reads blocks one by one, so that a bad sector costs only its own block.
    private void readEach(long offset, int blocks, ByteBuffer checksums) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate(BLOCK_BYTES);
        for (long block = 0; block < blocks; block++) {
            if (tryRead(disk, offset + block * BLOCK_BYTES, data)) {
                compute(data, checksums);
            } else {
                checksums.put(new byte[CHECKSUM_BYTES]);
            }
        }
    }

    /// Reads without moving the buffer's position, and returns whether that has succeeded.
    static boolean tryRead(BlockDevice disk, long offset, ByteBuffer data) throws BlockException {
        try {
            disk.read(offset, data.duplicate());
            return true;
        } catch (BlockException e) {
            if (e.kind() == Kind.GONE) {
                throw e;
            }
            return false;
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        throw readOnly("write", offset, source.remaining());
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        throw readOnly("zero", offset, length);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        throw readOnly("discard", offset, length);
    }

    private BlockException readOnly(String operation, long offset, long length) {
        return BlockException.at(Kind.READ_ONLY, this, operation, offset, length, "checksums are read-only");
    }
}
