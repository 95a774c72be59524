package dev.lockstep.block.vmdk;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Located;
import dev.lockstep.block.concat.Concatenation;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.format.ContentId;
import java.util.List;

/// A disk of several extents, which share one CID. It closes the extents.
final class SplitDisk extends FilterDevice implements ContentId.Owner, Located {
    private final ContentId id;

    SplitDisk(List<BlockDevice> extents, ContentId id) {
        super(Concatenation.owning(extents));
        this.id = id;
    }

    @Override
    public ContentId contentId() {
        return id;
    }

    @Override
    public Place locate(long offset, long length) throws BlockException {
        return ((Located) child).locate(offset, length);
    }

    @Override
    public void close() throws BlockException {
        child.close();
    }
}
