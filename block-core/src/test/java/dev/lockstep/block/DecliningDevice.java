package dev.lockstep.block;

import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;

/// Stores each non-blocking write and then declines it, as a quorum does whose children are slow.
public final class DecliningDevice extends FilterDevice {
    public DecliningDevice(BlockDevice child) {
        super(new Gate(child));
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        child.write(offset, source.duplicate(), WriteFlag.NONE);
        return false;
    }
}
