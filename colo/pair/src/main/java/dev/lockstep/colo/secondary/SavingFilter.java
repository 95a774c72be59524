package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BeforeImages;
import java.nio.ByteBuffer;
import java.util.Set;

/// The primary's path to the secondary's disk while there is a checkpoint: saves the before-images of
/// each range, and changes the disk only once they are as durable as their store.
final class SavingFilter extends DrainingFilter {
    /// Bound during a write of [#bypassing].
    private static final ScopedValue<Boolean> REPAIRING = ScopedValue.newInstance();

    private final BeforeImages images;

    SavingFilter(Gate disk, BeforeImages images, DeferredWrites deferred) {
        super(disk, deferred);
        this.images = images;
    }

    /// Returns a device for repairs, whose writes save no before-images. A block that has none has not changed since
    /// the checkpoint, so its repair also corrects the checkpoint.
    ///
    /// @param above a device that passes writes to the filter on the caller's thread
    static BlockDevice bypassing(BlockDevice above) {
        return new FilterDevice(above) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                boolean _ = ScopedValue.where(REPAIRING, true).call(() -> {
                    child.write(offset, source, flags);
                    return true;
                });
            }

            @Override
            public boolean writeNow(long offset, ByteBuffer source) {
                return false;
            }
        };
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        if (!REPAIRING.isBound()) {
            images.save(offset, source.remaining(), false);
            if (!mayWriteThrough() && flags.isEmpty() && deferred.offer(images, offset, source)) {
                return;
            }
        }
        awaitBeforeImages();
        // A blocking write of the disk takes a thread of its own.
        if (!flags.isEmpty() || !child.writeNow(offset, source)) {
            child.write(offset, source, flags);
        }
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return images.saveNow(offset, source.remaining())
                && (mayWriteThrough() ? child.writeNow(offset, source) : deferred.offer(images, offset, source));
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        images.save(offset, length, true);
        awaitBeforeImages();
        child.zero(offset, length, flags);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        images.save(offset, length, true);
        awaitBeforeImages();
        child.discard(offset, length);
    }

    private boolean mayWriteThrough() {
        return images.isSynced() && deferred.isEmpty();
    }

    private void awaitBeforeImages() throws BlockException {
        images.flush();
        deferred.drain();
    }
}
