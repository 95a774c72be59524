package dev.lockstep.block.vmdk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.raw.RawDevice;
import java.nio.ByteBuffer;
import java.util.Set;
import java.util.concurrent.locks.ReentrantLock;

/// A writable flat extent. Changes the descriptor's CID before the first write.
final class FlatExtent extends FilterDevice {
    private final DescriptorText text;

    /// Guards: the update of the CID.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile boolean cidChanged;

    FlatExtent(RawDevice extent, DescriptorText text) {
        super(extent);
        this.text = text;
    }

    private void beforeChange() throws BlockException {
        if (cidChanged) {
            return;
        }
        lock.lock();
        try {
            if (!cidChanged) {
                text.changeIdentity();
                cidChanged = true;
            }
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        beforeChange();
        super.write(offset, source, flags);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return cidChanged && super.writeNow(offset, source);
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        beforeChange();
        super.zero(offset, length, flags);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        beforeChange();
        super.discard(offset, length);
    }
}
