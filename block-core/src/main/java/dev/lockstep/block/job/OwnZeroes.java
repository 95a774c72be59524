package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A sink whose zeroes hide a backing image that is attached later. An image without a backing image may skip a
/// zero request; the zeroes are then written as data.
///
/// @param sink writes to the image
record OwnZeroes(Sink sink, Gate image) implements Sink {
    /// Makes a range read as zeroes regardless of any future backing image.
    static void put(Gate image, long offset, long length, Set<WriteFlag> flags) throws BlockException {
        image.zero(offset, length, flags);
        hide(image, offset, length, WriteFlag.NONE);
    }

    /// @param flags the flags for zeroing the ranges that the image has not allocated; null to write zeroes as data
    private static void hide(Gate image, long offset, long length, @Nullable Set<WriteFlag> flags)
            throws BlockException {
        for (long at = offset; at < offset + length; ) {
            for (Extent there : image.extents(at, offset + length - at)) {
                at = there.end();
                if (there.depth() != 1) {
                    own(image, there, flags);
                }
            }
        }
    }

    private static void own(Gate image, Extent there, @Nullable Set<WriteFlag> flags) throws BlockException {
        if (flags == null) {
            Zeroes.write(there.offset(), there.length(), (at, zeroes) -> image.write(at, zeroes, WriteFlag.NONE));
        } else {
            image.zero(there.offset(), there.length(), flags);
            hide(image, there.offset(), there.length(), null);
        }
    }

    @Override
    public void write(long offset, ByteBuffer bytes) throws IOException {
        sink.write(offset, bytes);
    }

    @Override
    public void zero(long offset, long length) throws IOException {
        sink.zero(offset, length);
        hide(image, offset, length, WriteFlag.NONE);
    }

    @Override
    public boolean isOrdered() {
        return sink.isOrdered();
    }

    @Override
    public boolean beginsRequests() {
        return sink.beginsRequests();
    }

    @Override
    public Put begin(long offset, ByteBuffer bytes) throws IOException {
        return sink.begin(offset, bytes);
    }
}
