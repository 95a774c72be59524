package dev.lockstep.block.filter;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;

/// A filter that keeps no state about its child's size, and so passes resizing through.
public abstract class ResizableFilter extends FilterDevice implements Resizable {
    /// Creates a filter. It does not take ownership of the child.
    protected ResizableFilter(BlockDevice child) {
        super(child);
    }

    @Override
    public final long remeasure() {
        return child instanceof Resizable resizable ? resizable.remeasure() : child.size();
    }

    @Override
    public final void resize(long bytes) throws BlockException {
        if (!(child instanceof Resizable resizable)) {
            throw new BlockException(Kind.UNSUPPORTED, "%s: cannot be resized".formatted(description()));
        }
        resizable.resize(bytes);
    }

    @Override
    public final boolean growsWithStaleData() {
        return child instanceof Resizable resizable && resizable.growsWithStaleData();
    }

    @Override
    public final boolean growsByResize() {
        return !(child instanceof Gate) && child instanceof Resizable resizable && resizable.growsByResize();
    }

    @Override
    public final void grow(long bytes) throws BlockException {
        if (child instanceof Resizable resizable) {
            resizable.grow(bytes);
        } else {
            Resizable.super.grow(bytes);
        }
    }
}
