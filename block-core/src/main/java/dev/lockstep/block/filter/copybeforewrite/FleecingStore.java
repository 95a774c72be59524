package dev.lockstep.block.filter.copybeforewrite;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.FleecingImage;
import java.nio.ByteBuffer;
import java.util.Set;

/// A store for old data whose writes return only after the earlier requests of a [FleecingImage]'s users. A read
/// that has found a cluster unallocated may still be on its way to the disk.
@SuppressWarnings("InvalidBlockTag")
public final class FleecingStore extends FilterDevice {
    private final FleecingImage image;

    private FleecingStore(BlockDevice store, FleecingImage image) {
        super(store);
        this.image = image;
    }

    /// Returns `store` itself unless the image is an overlay of the disk.
    public static BlockDevice of(BlockDevice store, FleecingImage image) {
        return image.isOverlay() ? new FleecingStore(store, image) : store;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        super.write(offset, source, flags);
        image.awaitUsers();
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        super.zero(offset, length, flags);
        image.awaitUsers();
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        return false;
    }
}
