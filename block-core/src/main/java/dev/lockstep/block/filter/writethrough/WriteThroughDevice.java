package dev.lockstep.block.filter.writethrough;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CompressedTarget;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.EnumSet;
import java.util.Set;

/// Makes every write, compressed or not, and every zero durable before it returns.
public final class WriteThroughDevice extends ResizableFilter implements CompressedTarget {
    private final Gate target;

    /// Creates the filter.
    public WriteThroughDevice(Gate child) {
        super(child);
        target = child;
    }

    @Override
    public int compressedUnit() {
        return target.compressedUnit();
    }

    @Override
    public Compressed compress(long offset, ByteBuffer source) throws BlockException {
        Compressed unit = target.compress(offset, source);
        return new Compressed() {
            @Override
            public void store() throws BlockException {
                unit.store();
                target.flush();
            }

            @Override
            public void close() {
                unit.close();
            }
        };
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        target.write(offset, source, durable(flags));
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        target.zero(offset, length, durable(flags));
    }

    /// Always declines, since a durable write blocks.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        return false;
    }

    private static Set<WriteFlag> durable(Set<WriteFlag> flags) {
        Set<WriteFlag> durable = EnumSet.of(WriteFlag.FUA);
        durable.addAll(flags);
        return durable;
    }
}
