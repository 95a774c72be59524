package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.List;

/// Makes reads and flushes of the secondary's disk cover the writes that are still deferred.
class DrainingFilter extends FilterDevice {
    final DeferredWrites deferred;

    DrainingFilter(Gate disk, DeferredWrites deferred) {
        super(disk);
        this.deferred = deferred;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        deferred.drain();
        child.read(offset, target);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return deferred.isEmpty() && child.readNow(offset, target);
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        deferred.drain();
        return child.extents(offset, length);
    }

    @Override
    public void flush() throws BlockException {
        deferred.drain();
        child.flush();
    }
}
