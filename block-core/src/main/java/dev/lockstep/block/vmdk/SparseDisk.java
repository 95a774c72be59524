package dev.lockstep.block.vmdk;

import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.table.TableDevice;
import dev.lockstep.block.table.TableMap;

/// An open sparse extent, with the CID that its disk had when it was opened.
final class SparseDisk extends TableDevice {
    private final long number;

    SparseDisk(HostFile file, TableMap map, Backing backing, boolean readOnly, long number) {
        super("vmdk", file, map, backing, readOnly);
        this.number = number;
    }

    long number() {
        return number;
    }
}
