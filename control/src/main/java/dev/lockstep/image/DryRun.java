package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;

/// An empty file that fails every change. A format checks its options before it changes a file, so the creation of an
/// image in this one makes those checks and nothing else.
final class DryRun extends FilterDevice implements Resizable {
    private final AtomicBoolean hasPassed;
    private long requestedBytes;

    /// Whether the image is meant for a regular file.
    final boolean isRegularFile;

    DryRun(boolean isRegularFile) {
        this(isRegularFile, new AtomicBoolean());
    }

    private DryRun(boolean isRegularFile, AtomicBoolean hasPassed) {
        super(new MemoryDevice(0));
        this.isRegularFile = isRegularFile;
        this.hasPassed = hasPassed;
    }

    /// Returns a further file of the image, whose first change also ends this run.
    DryRun otherFile() {
        return new DryRun(false, hasPassed);
    }

    /// Whether the format has reached its first change.
    boolean hasPassed() {
        return hasPassed.get();
    }

    /// Returns the size that the format has first asked for, or 0.
    long requestedBytes() {
        return requestedBytes;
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
        requestedBytes = bytes;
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
        hasPassed.set(true);
        return new BlockException(BlockException.Kind.DENIED, "a dry run changes nothing");
    }
}
