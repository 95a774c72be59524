package dev.lockstep.image;

import dev.lockstep.block.filter.blkdebug.BlkdebugOpener;
import dev.lockstep.block.filter.blklogwrites.BlklogwritesOpener;
import dev.lockstep.block.filter.blkverify.BlkverifyOpener;
import dev.lockstep.block.filter.copybeforewrite.CopyBeforeWriteOpener;
import dev.lockstep.block.filter.delay.DelayOpener;
import dev.lockstep.block.filter.preallocate.PreallocateOpener;
import dev.lockstep.block.filter.snapshotaccess.SnapshotAccessOpener;
import dev.lockstep.block.filter.throttle.ThrottleOpener;
import dev.lockstep.block.gluster.GlusterOpener;
import dev.lockstep.block.open.NamePolicy;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.rbd.RbdOpener;
import dev.lockstep.block.replication.ReplicationOpener;
import dev.lockstep.nbd.client.NbdOpener;
import java.util.Set;

/// The registry of all block drivers in Lockstep.
public final class Drivers {
    /// The number of connections that a copy opens to a multi-conn server: one per core, from 2 to
    /// 4.
    public static final int COPYING_CONNECTIONS =
            Math.clamp(Runtime.getRuntime().availableProcessors(), 2, 4);

    /// The policy for names in images, which may have any form that [ImageText] parses.
    public static final NamePolicy NAMES = new NamePolicy(ImageText::parse, OverlayRecords.HOST, null);

    /// The drivers that show their child's data unchanged.
    private static final Set<String> FILTERS = Set.of(
            "blkdebug",
            "blklogwrites",
            "blkverify",
            "compress",
            "copy-before-write",
            "copy-on-read",
            "delay",
            "preallocate",
            "repagent",
            "throttle");

    private Drivers() {}

    /// Returns whether a driver is a filter.
    public static boolean isFilter(String driver) {
        return FILTERS.contains(driver);
    }

    /// Returns all drivers, without any objects that options could refer to.
    public static Registry all() {
        return all(UserObjects.NONE);
    }

    /// Returns all drivers, tuned for copying: `nbd` opens several connections, and the copying
    /// threads read the replies themselves. Those threads must not be interrupted. GlusterFS and Ceph have no image
    /// locks, so a disk there is not opened for writing while a client has it open.
    public static Registry forCopies(UserObjects objects) {
        return all(objects)
                .with("gluster", options -> GlusterOpener.read(options, true))
                .with("rbd", options -> new RbdOpener(objects::findSecret).read(options, true))
                .with(
                        "nbd",
                        new NbdOpener(
                                objects::findCredentials,
                                server -> server.withConnections(COPYING_CONNECTIONS)
                                        .withWaitersRead()));
    }

    /// Returns all drivers. File names in images may have any form that [ImageText] parses.
    ///
    /// @param objects the objects that options may refer to
    public static Registry all(UserObjects objects) {
        return Registry.ofCore(objects::findSecret)
                .with("nbd", new NbdOpener(objects::findCredentials))
                .with("blkdebug", BlkdebugOpener::read)
                .with("blklogwrites", BlklogwritesOpener::read)
                .with("blkverify", BlkverifyOpener::read)
                .with("copy-before-write", CopyBeforeWriteOpener::read)
                .with("delay", DelayOpener::read)
                .with("gluster", GlusterOpener::read)
                .with("preallocate", PreallocateOpener::read)
                .with("rbd", new RbdOpener(objects::findSecret))
                .with("repagent", new RepagentOpener(objects::findAgent))
                .with("replication", ReplicationOpener::read)
                .with("snapshot-access", SnapshotAccessOpener::read)
                .with("throttle", new ThrottleOpener(objects::findThrottleGroup))
                .with(NAMES);
    }
}
