package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// A read-only view of the hidden disk of whichever checkpoint is current.
///
/// A reader never delays a checkpoint: a request that overlaps one is repeated on the new buffers. Each
/// request therefore sees one checkpoint, but two requests may see different ones.
///
/// @param current returns the device of the current checkpoint; null if there is none
record CheckpointView(String description, long size, Supplier<@Nullable BlockDevice> current) implements BlockDevice {
    private interface Request<T> {
        T run(BlockDevice device) throws BlockException;
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL.asReadOnly();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        onCurrent(offset, target.remaining(), device -> {
            device.read(offset, target.duplicate());
            return target;
        });
        target.position(target.limit());
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return onCurrent(offset, length, device -> device.extents(offset, length));
    }

    private <T> T onCurrent(long offset, long length, Request<T> request) throws BlockException {
        for (BlockDevice device = current.get(); device != null; device = current.get()) {
            try {
                T result = request.run(device);
                if (device.equals(current.get())) {
                    return result;
                }
            } catch (BlockException e) {
                if (device.equals(current.get())) {
                    throw e;
                }
            }
        }
        throw BlockException.at(Kind.IO, this, "read", offset, length, "this node holds no checkpoint");
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        discard(offset, source.remaining());
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        discard(offset, length);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        throw BlockException.at(Kind.READ_ONLY, this, "write", offset, length, "it is read-only");
    }
}
