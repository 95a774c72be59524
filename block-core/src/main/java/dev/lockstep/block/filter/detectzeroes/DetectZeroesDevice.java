package dev.lockstep.block.filter.detectzeroes;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.EnumSet;
import java.util.Set;

/// A filter that turns all-zero writes into zero requests.
public final class DetectZeroesDevice extends ResizableFilter {
    private final boolean mayUnmap;

    /// Creates the filter.
    ///
    /// @param mayUnmap whether those requests may deallocate space
    public DetectZeroesDevice(Gate child, boolean mayUnmap) {
        super(child);
        this.mayUnmap = mayUnmap;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        if (!Zeroes.fill(source)) {
            child.write(offset, source, flags);
            return;
        }
        Set<WriteFlag> zeroing = EnumSet.noneOf(WriteFlag.class);
        zeroing.addAll(flags);
        if (mayUnmap) {
            zeroing.add(WriteFlag.MAY_UNMAP);
        }
        child.zero(offset, source.remaining(), zeroing);
        source.position(source.limit());
    }

    /// Declines an all-zero write, since zeroing may block.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return !Zeroes.fill(source) && child.writeNow(offset, source);
    }
}
