package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.block.qcow2.table.Tables;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The block status of an internal snapshot of an image that may be in use. It reads only tables, and needs no key.
public final class SnapshotExtents {
    private final ExtentFinder finder;
    private final long size;

    /// Reads the snapshot's L1 table.
    public SnapshotExtents(Gate file, @Nullable Gate backing, SnapshotEntry snapshot) throws BlockException {
        HostFile host = HostFile.ofImage(file);
        Header header = Parts.header(host);
        size = snapshot.diskBytes().orElse(header.size());
        header = header.withSize(size);
        Qcow2Options options = Qcow2Options.DEFAULTS;
        Tables tables = new Tables(
                host, header, Parts.snapshotL1(host, header, snapshot), null, Parts.settings(header, options));
        finder = new ExtentFinder(Parts.image(tables, new Backing(backing), options));
    }

    /// Returns the snapshot's size in bytes.
    public long size() {
        return size;
    }

    /// Returns one or more adjacent extents from an offset.
    public List<Extent> from(long offset) throws BlockException {
        return finder.find(offset, size - offset);
    }
}
