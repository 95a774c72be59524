package dev.lockstep.block.filter;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The base class of filters, which passes every request to one child.
///
/// A subclass that overrides [#read] or [#write] sees every such request: each matching fast path then declines, unless
/// the same class overrides it too. Zero-copy transfers through a [dev.lockstep.block.PagePipe] are not passed on,
/// since a filter could not inspect them.
///
/// A filter that transforms data must also override [#zero], [#discard] and [#extents].
public abstract class FilterDevice implements BlockDevice {
    /// The child: normally a [dev.lockstep.block.graph.Gate].
    protected final BlockDevice child;

    private final FastPaths forwards;

    /// Creates a filter. It does not take ownership of the child.
    protected FilterDevice(BlockDevice child) {
        this.child = child;
        forwards = FastPaths.of(getClass());
    }

    @Override
    public String description() {
        return child.description();
    }

    @Override
    public long size() {
        return child.size();
    }

    @Override
    public Capabilities capabilities() {
        return child.capabilities();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        child.read(offset, target);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        child.write(offset, source, flags);
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        child.zero(offset, length, flags);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        child.discard(offset, length);
    }

    @Override
    public void flush() throws BlockException {
        child.flush();
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return child.extents(offset, length);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return forwards.reads() && child.readNow(offset, target);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return forwards.writes() && child.writeNow(offset, source);
    }

    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        return forwards.starts() ? child.startWriteNow(record, offset, source) : null;
    }

    /// Does nothing: the code that opened the child closes it.
    @Override
    public void close() throws BlockException {}
}
