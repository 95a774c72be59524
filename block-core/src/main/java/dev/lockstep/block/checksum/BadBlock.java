package dev.lockstep.block.checksum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import java.nio.ByteBuffer;

/// The cause of an I/O error that concerns single blocks, and does not mean that the disk has failed.
public final class BadBlock extends Exception {
    private static final long serialVersionUID = 1L;

    private BadBlock() {
        super(null, null, false, false);
    }

    /// Returns the error for the block at an offset.
    public static BlockException at(BlockDevice image, long offset) {
        return new BlockException(
                BlockException.Kind.IO,
                ("%s: cannot read the block of 4 KiB at offset %d: it is unreadable or does not match its checksum;"
                                + " if no other replica has it, overwrite it from a snapshot or a backup")
                        .formatted(image.description(), offset),
                new BadBlock());
    }

    /// Returns the error for a write that would split a range of lost blocks, of which there are too many.
    public static BlockException tooManyRanges(BlockDevice image, long offset, long length) {
        return new BlockException(
                BlockException.Kind.IO,
                ("%s: cannot write %d bytes at offset %d: the lost blocks are split into too many ranges;"
                                + " restore or zero whole ranges of them first")
                        .formatted(image.description(), length, offset),
                new BadBlock());
    }

    /// A read, as [BlockDevice#read].
    @FunctionalInterface
    public interface Read {
        void read(long offset, ByteBuffer target) throws BlockException;
    }

    /// Reads without moving the buffer's position, and returns false if the range has a bad block.
    public static boolean tryRead(Read read, long offset, ByteBuffer target) throws BlockException {
        try {
            read.read(offset, target.duplicate());
            return true;
        } catch (BlockException e) {
            if (isCauseOf(e)) {
                return false;
            }
            throw e;
        }
    }

    /// Whether a request has failed only because of a bad block.
    public static boolean isCauseOf(Throwable error) {
        Throwable cause = error.getCause();
        return cause != null && (cause instanceof BadBlock || isCauseOf(cause));
    }
}
