package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.NegativeAnswer;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.tracking.LocalDisk;
import java.nio.ByteBuffer;
import java.util.Set;

/// A secondary's export for the resync of blocks that fail their check on the primary.
///
/// A read succeeds only if every block matches its checksum. A write marks its blocks as lost, and each block of its
/// data begins with the `BlockEvidence.proof`. Ranges begin at a block, and the primary keeps other writes away.
public final class RecoveryExport implements BlockDevice {
    /// What follows the name of a session's target in the name of this export.
    public static final String EXPORT_SUFFIX = "/recovery";

    private final Gate session;
    private final LocalDisk disk;

    /// @param session the gate of the session's target
    public RecoveryExport(Gate session, LocalDisk disk) {
        this.session = session;
        this.disk = disk;
    }

    private ChecksumDevice checksums() throws BlockException {
        return disk.checksums()
                .get()
                .orElseThrow(
                        () -> new BlockException(BlockException.Kind.UNSUPPORTED, description() + " has no checksums"));
    }

    @Override
    public String description() {
        return session.description();
    }

    @Override
    public long size() {
        return session.size();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        ByteBuffer data = target.slice();
        session.read(offset, target);
        for (int at = 0; at < data.limit(); at += BLOCK_BYTES) {
            if (!checksums().evidence().matches(offset + at, data.position(at))) {
                // The read has succeeded, so a crash or a missing checksum explains the mismatch.
                throw new BlockException(
                        BlockException.Kind.IO,
                        "%s: no checksum confirms the block at offset %d".formatted(description(), offset + at),
                        new NegativeAnswer());
            }
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        ByteBuffer proofs = source.slice();
        int length = proofs.limit();
        if (offset % BLOCK_BYTES != 0) {
            throw BlockException.at(BlockException.Kind.INVALID, this, "write", offset, length, "begin at a block");
        }
        // Without a mark, a member that is away would keep an older block, and count as in sync with this one.
        disk.outOfSync().begin(offset, length);
        for (long at = offset; at < offset + length; at += BLOCK_BYTES) {
            // Writing a block back saves its before-image, and puts it into a clone's image.
            ByteBuffer block = ByteBuffer.allocate((int) Math.min(BLOCK_BYTES, offset + length - at));
            if (BadBlock.tryRead(session::read, at, block)) {
                session.write(at, block, WriteFlag.NONE);
            }
        }
        // A deferred write would end the loss.
        session.flush();
        checksums()
                .markLost(
                        offset,
                        length,
                        at -> offset + length - at < Integer.BYTES ? 0 : proofs.getInt((int) (at - offset)));
        source.position(source.limit());
    }
}
