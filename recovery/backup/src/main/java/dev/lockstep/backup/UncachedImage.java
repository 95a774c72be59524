package dev.lockstep.backup;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;

/// A view of a stored image whose reads bypass this host's caches. Holes are not transferred.
final class UncachedImage extends FilterDevice {
    UncachedImage(Gate file) {
        super(file);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return false;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        for (long at = offset; target.hasRemaining(); ) {
            for (Extent extent : child.extents(at, target.remaining())) {
                ByteBuffer part = target.slice(target.position(), (int) extent.length());
                if (extent.kind() == Extent.Kind.DATA) {
                    PageCache.bypassing(() -> child.read(extent.offset(), part));
                } else {
                    Zeroes.put(part);
                }
                target.position(target.position() + part.capacity());
                at = extent.end();
            }
        }
    }
}
