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
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.rbd.RbdOpener;
import dev.lockstep.block.replication.ReplicationOpener;
import dev.lockstep.nbd.client.NbdOpener;
import java.util.Set;

/// The drivers of this program.
public final class Drivers {
    /// How many connections a copy opens to a server that allows several: one for each core that
    /// can be at work on it.
    public static final int COPYING_CONNECTIONS =
            Math.clamp(Runtime.getRuntime().availableProcessors(), 2, 4);

    /// They change what becomes of requests, and show the disk that they are put on.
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

    /// Whether nodes of a driver show what their child has.
    public static boolean isFilter(String driver) {
        return FILTERS.contains(driver);
    }

    /// All of them, where no objects were defined that they could name.
    public static Registry all() {
        return all(UserObjects.NONE);
    }

    /// The same for who copies: several connections to a server that allows them, whose replies the
    /// copying threads read themselves. Nobody interrupts those.
    public static Registry forCopies(UserObjects objects) {
        return all(objects)
                .with(
                        "nbd",
                        new NbdOpener(
                                objects::findCredentials,
                                server -> server.withConnections(COPYING_CONNECTIONS)
                                        .withWaitersRead()));
    }

    /// All of them; images may name others with every text that [ImageText] reads.
    ///
    /// @param objects what options may name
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
                .with(ImageText::parse);
    }
}
