package dev.lockstep.block.vmdk;

import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.ContentId;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.table.TableDevice;
import dev.lockstep.block.table.TableMap;

/// An open sparse extent, with the CID that its disk had when it was opened.
final class SparseDisk extends TableDevice implements ContentId.Owner {
    private final ContentId id;
    private final long number;

    SparseDisk(HostFile file, TableMap map, Backing backing, boolean readOnly, long number, ContentId id) {
        super("vmdk", file, map, backing, readOnly);
        this.number = number;
        this.id = id;
    }

    @Override
    public ContentId contentId() {
        return id;
    }

    long number() {
        return number;
    }
}
