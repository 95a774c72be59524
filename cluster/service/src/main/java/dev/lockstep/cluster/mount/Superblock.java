package dev.lockstep.cluster.mount;

import dev.lockstep.block.BlockDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/// The first bytes of a file system whose type the caller knows.
record Superblock(ByteBuffer bytes) {
    private static final int XFS_IN_PROGRESS_OFFSET = 126;
    private static final int EXT_START = 1024;
    private static final int EXT_STATE_OFFSET = EXT_START + 0x3a;
    private static final int EXT_INCOMPATIBLE_OFFSET = EXT_START + 0x60;
    private static final int EXT_ERROR_COUNT_OFFSET = EXT_START + 0x194;
    private static final int EXT_ERROR_FS = 2;
    private static final int EXT_NEEDS_RECOVERY = 4;

    static Superblock read(BlockDevice disk) throws IOException {
        ByteBuffer bytes = ByteBuffer.allocate(2 * EXT_START);
        disk.read(0, bytes);
        return new Superblock(bytes.order(ByteOrder.LITTLE_ENDIAN));
    }

    /// Whether it is the one that `mkfs.xfs` writes first, and replaces when it has finished.
    boolean isUnfinishedXfs() {
        return bytes.get(XFS_IN_PROGRESS_OFFSET) != 0;
    }

    boolean hasExtErrors() {
        return (bytes.getChar(EXT_STATE_OFFSET) & EXT_ERROR_FS) != 0 || bytes.getInt(EXT_ERROR_COUNT_OFFSET) != 0;
    }

    boolean needsExtRecovery() {
        return (bytes.getInt(EXT_INCOMPATIBLE_OFFSET) & EXT_NEEDS_RECOVERY) != 0;
    }
}
