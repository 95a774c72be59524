package dev.lockstep.block.filter.compress;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.Set;

/// A filter that compresses whole-cluster writes.
public final class CompressDevice extends ResizableFilter {
    private final Gate target;
    private final int unit;

    /// Creates the filter.
    ///
    /// @throws BlockException with `INVALID` if the child does not support compression
    public CompressDevice(Gate child) throws BlockException {
        super(child);
        target = child;
        unit = child.compressedUnit();
        if (unit == 0) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: it cannot hold compressed data: 'compress' needs a qcow2 image below it"
                            .formatted(child.description()));
        }
    }

    /// Prefers requests of whole clusters.
    @Override
    public Capabilities capabilities() {
        return super.capabilities().preferringAtLeast(unit);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int end = source.limit();
        long first = (offset + unit - 1) & -unit;
        long last = offset + source.remaining();
        last = last == size() ? last : last & -unit;
        if (first >= last) {
            target.write(offset, source, flags);
            return;
        }
        source.limit(source.position() + (int) (first - offset));
        target.write(offset, source, WriteFlag.NONE);
        source.limit(source.position() + (int) (last - first));
        target.writeCompressed(first, source);
        source.limit(end);
        target.write(last, source, WriteFlag.NONE);
        if (flags.contains(WriteFlag.FUA)) {
            target.flush();
        }
    }

    /// Always declines, since compression is slow.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return source.remaining() < unit && offset + source.remaining() < size() && target.writeNow(offset, source);
    }
}
