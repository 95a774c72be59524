package dev.lockstep.repagent.hub.failover;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.SourceReport;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.RetentionPolicy;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;

/// Checks that a failover or a failback has enough space, before it writes anything.
final class FailbackSpace {
    /// The least space for the overlay of a volume and its first writes.
    private static final long OVERLAY_BYTES = 256 << 10;

    /// The growth of the volumes added so far, by file system of the source host.
    private final Map<Long, Long> growth = new HashMap<>();

    /// Checks the hub's space for the disks of a failover.
    static void checkFailover(int volumes, long freeBytes) throws IOException {
        if (freeBytes < volumes * OVERLAY_BYTES) {
            throw new IOException("cannot fail over: the hub's disk is full. Free some space for the guest's writes");
        }
    }

    /// Adds a volume, and checks that its file system on the source host can hold the volumes added so far.
    void checkSource(long dataBytes, SourceReport source) throws IOException {
        if (source.fileSystem() != 0) {
            long more = Math.max(0, dataBytes - source.allocatedBytes());
            check(
                    "the source host",
                    growth.merge(source.fileSystem(), more, Long::sum),
                    source.freeBytes(),
                    "--force, which skips this check");
        }
    }

    /// Checks the space for a [ReplicaUpdate]. New data either fills a hole or moves old data to the journal.
    ///
    /// @return false if space is lacking and the failback is forced
    static boolean checkHub(Iterable<DirtyTrackingDisk> disks, long freeBytes, boolean isForced) throws IOException {
        long needed = 0;
        for (DirtyTrackingDisk disk : disks) {
            ClusterBitmap marks = disk.uncommitted();
            for (long at = marks.nextSet(0); at < marks.size(); ) {
                long end = marks.nextClear(at);
                needed += dataBytes(disk, at, end);
                at = marks.nextSet(end);
            }
        }
        if (!isForced) {
            check("the hub", needed, freeBytes, "--force, which deletes the hub's copy of the guest's writes");
        }
        return needed <= freeBytes;
    }

    /// Checks the hub's space for the [UnreplicatedWrites].
    static void checkUnreplicated(long neededBytes, long freeBytes) throws IOException {
        check("the hub", neededBytes, freeBytes, UnreplicatedWrites.DISCARD_OPTION);
    }

    /// Returns the free space of the hub. The reserve is left to the running guest and the other machines.
    static long freeBytes(MachineDisks disks) {
        var drive = new RetentionPolicy.Drive(
                disks.directory().usableBytes(), disks.directory().totalBytes());
        return Math.max(0, drive.freeBytes() - drive.reserve());
    }

    /// Returns how much of a range of clusters is not known to be zeroes.
    static long dataBytes(DirtyTrackingDisk disk, long first, long after) throws BlockException {
        long end = Math.min(disk.size(), after * Protocol.CLUSTER_BYTES);
        ExtentCursor extents = new ExtentCursor(new Gate(disk)::extents, end);
        long bytes = 0;
        for (long at = first * Protocol.CLUSTER_BYTES; at < end; ) {
            long zeroes = extents.zeroBytes(at);
            long data = zeroes > 0 ? 0 : extents.at(at).length();
            bytes += data;
            at += zeroes + data;
        }
        return bytes;
    }

    private static void check(String host, long neededBytes, long freeBytes, String option) throws IOException {
        if (neededBytes > freeBytes) {
            throw new IOException(("the failback needs %s of space on %s, but only %s are free. Free some space, or "
                            + "request the failback with %s")
                    .formatted(Sizes.human(neededBytes), host, Sizes.human(freeBytes), option));
        }
    }
}
