package dev.lockstep.block.vhdx;

import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.ContentId;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.table.TableDevice;
import dev.lockstep.block.table.TableMap;

/// An open VHDX image, whose content ID is its `DataWriteGuid`.
final class VhdxDisk extends TableDevice implements ContentId.Owner {
    private final ContentId id;

    VhdxDisk(HostFile file, TableMap map, Backing backing, boolean readOnly, ContentId id) {
        super("vhdx", file, map, backing, readOnly);
        this.id = id;
    }

    @Override
    public ContentId contentId() {
        return id;
    }
}
