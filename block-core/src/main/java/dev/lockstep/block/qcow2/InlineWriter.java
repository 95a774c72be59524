package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.table.Entry;
import dev.lockstep.block.qcow2.table.Mapping;
import dev.lockstep.block.qcow2.table.Mappings;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;

/// Performs the writes that need no wait: those in place, and most first writes to a single cluster. Thread-safe.
///
/// A first write is declined unless its tables are cached and have their space, the file is long enough, and the
/// mapping log has room. [ClusterWriter] then establishes all that, also for the writes that follow.
final class InlineWriter {
    /// The largest cluster that is copied here, which takes about 40 us.
    private static final int COPY_BYTES_MAX = 64 << 10;

    private final Image image;
    private final Tables tables;
    private final Mappings mappings;
    private final Geometry geometry;
    private final RangeLock clusters;

    InlineWriter(Image image, RangeLock clusters) {
        this.image = image;
        this.clusters = clusters;
        tables = image.tables();
        mappings = tables.mappings();
        geometry = tables.geometry();
    }

    /// Writes as [Qcow2Device#writeNow] does. The caller has entered an epoch.
    boolean write(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        Mapping found = mappings.lookupNow(offset, length);
        if (found == null || found.length() < length || !tables.canWriteNow()) {
            return false;
        }
        if (found instanceof Mapping.Data at) {
            return at.writable() && image.data().writeNow(at.host(), source);
        }
        long start = geometry.clusterStart(offset);
        if (offset + length > start + geometry.clusterBytes() || !canAllocate()) {
            return false;
        }
        try (Hold hold = clusters.tryExclusive(start, geometry.clusterBytes())) {
            return hold != null && mappings.canSetNow(start) && writeFirst(start, offset, source);
        }
    }

    /// An observer such as blkdebug must receive the steps of an allocation, and may block in them.
    private boolean canAllocate() {
        boolean isPlain = !geometry.extended() && !image.dataElsewhere() && !image.isEncrypted();
        return isPlain && !tables.file().isObserved() && tables.canChangeNow();
    }

    /// Writes to the guest cluster at `start`, which the caller holds exclusively, unless it has a host cluster.
    private boolean writeFirst(long start, long offset, ByteBuffer source) throws BlockException {
        return switch (mappings.lookupNow(start, 1)) {
            case Mapping.Zero at when at.host() < 0 -> placeAndWrite(start, offset, source);
            case Mapping.Unallocated _ when start >= image.backing().bytes() -> placeAndWrite(start, offset, source);
            case Mapping.Unallocated _ -> copyAndWrite(start, offset, source);
            case null, default -> false;
        };
    }

    /// Maps a cluster of zeroes to an unused one, as [ClusterPlacer] does, and then writes in place. In the other
    /// order, a write that the file declines would leave a cluster that must be zeroed.
    private boolean placeAndWrite(long start, long offset, ByteBuffer source) throws BlockException {
        boolean isPlaced =
                tables.refcounts().allocateNow((host, isZero) -> isZero && mappings.setNow(start, Entry.data(host)));
        return isPlaced
                && mappings.lookupNow(offset, source.remaining()) instanceof Mapping.Data at
                && tables.canWriteNow()
                && image.data().writeNow(at.host(), source);
    }

    /// Merges the request with the backing image's cached data, and maps the new cluster after it is written. The
    /// backing image is read first, so that the allocator's lock is not held if that hangs.
    private boolean copyAndWrite(long start, long offset, ByteBuffer source) throws BlockException {
        boolean isDirect = tables.file().gate().device().capabilities().alignedBuffers();
        if (geometry.clusterBytes() > COPY_BYTES_MAX || isDirect) {
            return false;
        }
        ByteBuffer cluster = CopyBuffers.take();
        try {
            if (!merge(start, offset, source, cluster)) {
                return false;
            }
            boolean isMapped = tables.refcounts()
                    .allocateNow((host, _) ->
                            image.data().writeNow(host, cluster) && mappings.setNow(start, Entry.data(host)));
            // If the log has missed the change, the blocking write commits it.
            if (!isMapped || !tables.canWriteNow()) {
                return false;
            }
            source.position(source.limit());
            return true;
        } finally {
            CopyBuffers.giveBack(cluster);
        }
    }

    /// Prepares `cluster` for writing the new contents of the guest cluster at `start`. `source` keeps its position.
    ///
    /// @return false if the old contents are not cached
    private boolean merge(long start, long offset, ByteBuffer source, ByteBuffer cluster) throws BlockException {
        int head = (int) (offset - start);
        int length = source.remaining();
        boolean isRead = image.readNow(start, cluster.limit(head))
                && image.readNow(
                        offset + length, cluster.limit(geometry.clusterBytes()).position(head + length));
        if (isRead) {
            cluster.put(head, source, source.position(), length).rewind();
        }
        return isRead;
    }
}
