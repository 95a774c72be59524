package dev.lockstep.block.vmdk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.format.ContentId;
import dev.lockstep.block.raw.RawDevice;
import java.nio.ByteBuffer;
import java.util.Set;

/// A writable flat extent. Changes the descriptor's CID before the first write.
final class FlatExtent extends FilterDevice implements ContentId.Owner {
    private final ContentId id;

    FlatExtent(RawDevice extent, ContentId id) {
        super(extent);
        this.id = id;
    }

    @Override
    public ContentId contentId() {
        return id;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        id.beforeWrite();
        super.write(offset, source, flags);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return id.isWritable() && super.writeNow(offset, source);
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        id.beforeWrite();
        super.zero(offset, length, flags);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        id.beforeWrite();
        super.discard(offset, length);
    }
}
