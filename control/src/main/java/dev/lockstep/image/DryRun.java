package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.util.Set;

/// An empty file that fails every change. A format checks its options before it changes a file, so the creation of an
/// image in this one makes those checks and nothing else.
final class DryRun extends FilterDevice implements Resizable {
    private boolean hasPassed;

    DryRun() {
        super(new MemoryDevice(0));
    }

    /// Whether the format has reached its first change.
    boolean hasPassed() {
        return hasPassed;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        throw end();
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        return false;
    }

    @Override
    public void resize(long bytes) throws BlockException {
        throw end();
    }

    @Override
    public void grow(long bytes) throws BlockException {
        throw end();
    }

    @Override
    public long remeasure() {
        return 0;
    }

    private BlockException end() {
        hasPassed = true;
        return new BlockException(BlockException.Kind.DENIED, "a dry run changes nothing");
    }
}
