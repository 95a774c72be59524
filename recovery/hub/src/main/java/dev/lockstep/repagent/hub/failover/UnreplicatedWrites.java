package dev.lockstep.repagent.hub.failover;

import static dev.lockstep.repagent.Protocol.CLUSTER_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.MachineRecord.Volume;
import dev.lockstep.repagent.hub.storage.PointCatalog;
import dev.lockstep.repagent.hub.storage.VolumeChange;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Stores the disks of the source host as a recovery point, before a failback overwrites them.
///
/// The disks are copied to the replica, like any other change. The recovered disks are based on an earlier point, which
/// the journal keeps. After an interruption, the comparison finds what is left. One thread at a time uses it.
final class UnreplicatedWrites {
    /// The remedy of each failure.
    static final String DISCARD_OPTION =
            "--discard-unreplicated, which erases the writes on the source host that have not reached the hub";

    private static final Logger LOG = LoggerFactory.getLogger(UnreplicatedWrites.class);

    /// The clusters that are requested and stored together.
    private static final int BATCH_CLUSTERS = 256;

    /// A few bad clusters keep the replica's data, as during replication. More of them mean that the drive is failing.
    private static final int UNREADABLE_MAX = 8;

    private final MachineDisks disks;

    /// What the last attempt had no space for, so that the next one need not compare the disks to find that again.
    private volatile long neededBytes;

    UnreplicatedWrites(MachineDisks disks) {
        this.disks = disks;
    }

    /// Stores some volumes, unless the newest recovery point has their data. Their differences from the recovered disks
    /// are then marked as written, which saves a second comparison.
    ///
    /// @param onStart runs unless space is known to be lacking
    /// @return the numbers of the volumes
    Set<Integer> save(Failback copy, List<Message.Volume> reported, Runnable onStart) throws IOException {
        Map<Integer, Volume> volumes = new TreeMap<>();
        disks.numbers(reported)
                .forEach(it -> volumes.put(it, disks.record().volumes().get(it)));
        if (Collections.disjoint(volumes.keySet(), copy.disks().keySet())) {
            return Set.of();
        }
        FailbackSpace.checkUnreplicated(neededBytes, FailbackSpace.freeBytes(disks));
        onStart.run();
        Map<Integer, ClusterBitmap> differences = new TreeMap<>();
        for (int volume : volumes.keySet()) {
            differences.put(
                    volume, copy.compareReplica(volume, disks.replica().images().get(volume)));
        }
        neededBytes =
                differences.values().stream().mapToLong(ClusterBitmap::count).sum() * CLUSTER_BYTES;
        FailbackSpace.checkUnreplicated(neededBytes, FailbackSpace.freeBytes(disks));
        neededBytes = 0;
        try {
            for (var entry : differences.entrySet()) {
                fetch(copy, entry.getKey(), entry.getValue());
            }
            if (!disks.points().isAtNewest()) {
                String name = PointCatalog.UNREPLICATED + Time.now().getEpochSecond();
                disks.points().add(name, volumes);
                LOG.warn(
                        "the recovery point {} in {} has the source host's unreplicated writes",
                        name,
                        disks.directory().path());
            }
        } catch (BlockException e) {
            throw new BlockException(e.kind(), describe(e.getMessage()), e);
        }
        return volumes.keySet();
    }

    /// Copies some clusters of a source disk to its replica.
    private void fetch(Failback copy, int volume, ClusterBitmap clusters) throws IOException {
        DirtyTrackingDisk disk = copy.disks().get(volume);
        if (disk != null) {
            for (long at = clusters.nextSet(0); at < disk.uncommitted().size(); at = clusters.nextSet(at + 1)) {
                disk.uncommitted().set(at);
            }
            disk.written().setAll(disk.uncommitted());
        }
        long size = disks.replica().images().get(volume).size();
        int unreadable = 0;
        for (long at = clusters.nextSet(0); at < clusters.size(); ) {
            List<Long> offsets = new ArrayList<>();
            for (; at < clusters.size() && offsets.size() < BATCH_CLUSTERS; at = clusters.nextSet(at + 1)) {
                offsets.add(at * CLUSTER_BYTES);
                copy.requestRead(volume, offsets.getLast(), length(offsets.getLast(), size));
            }
            List<VolumeChange> batch = new ArrayList<>();
            for (long offset : offsets) {
                Message.RemoteIoRes read = copy.awaitRead();
                if (read.data().hasRemaining() && read.data().remaining() != length(offset, size)) {
                    throw Failback.unexpectedMessage();
                } else if (read.ioStatus() == 0) {
                    batch.add(new VolumeChange(volume, offset, length(offset, size), read.data()));
                } else if (++unreadable > UNREADABLE_MAX) {
                    throw new IOException(describe("the agent cannot read its disk; see its log"));
                }
            }
            disks.replica().apply(batch, disks.replica().journal().confirmed());
        }
    }

    private static String describe(@Nullable String cause) {
        return "cannot keep the source host's unreplicated writes: %s. Correct that, or request the failback with %s"
                .formatted(cause, DISCARD_OPTION);
    }

    private static int length(long offset, long size) {
        return (int) Math.min(CLUSTER_BYTES, size - offset);
    }
}
