package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Sends the holes among the stale ranges as writes of zeroes, so that neither the agent nor the hub has
/// to read them. An instance is used once, at the start of a round, while no [RoundSnapshot] is active.
final class HoleSender {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");
    private static final int CLUSTER = Protocol.CLUSTER_BYTES;

    /// Shorter stale ranges are not worth a block status query: 1 MiB.
    private static final int RANGE_CLUSTERS_MIN = 16;

    /// Limits what one round adds to the queue.
    private static final int HOLES_MAX = 65536;

    private final SendQueue outgoing;
    private int holes;

    HoleSender(SendQueue outgoing) {
        this.outgoing = outgoing;
    }

    /// Returns false if it stopped at [#HOLES_MAX], so that more holes may be left.
    boolean send(List<Volume> volumes) {
        for (Volume volume : volumes) {
            ClusterBitmap stale = volume.stale;
            for (long from = stale.nextSet(0); from < stale.size() && holes < HOLES_MAX; ) {
                long to = stale.nextClear(from);
                if (to - from >= RANGE_CLUSTERS_MIN) {
                    send(volume, from * CLUSTER, Math.min(volume.size, to * CLUSTER));
                }
                from = stale.nextSet(to);
            }
        }
        return holes < HOLES_MAX;
    }

    private void send(Volume volume, long offset, long end) {
        ExtentCursor extents = new ExtentCursor(volume.disk::extents, end);
        try {
            for (long at = offset; at < end && holes < HOLES_MAX; ) {
                long length = extents.zeroBytes(at);
                if (length >= CLUSTER) {
                    sendIfStillHole(volume, at, length);
                }
                at = Volume.clusterAfter(
                                length > 0 ? at + length : extents.at(at).end())
                        * CLUSTER;
            }
        } catch (BlockException e) {
            LOG.debug("no block status for volume '{}', so its holes are read: {}", volume.name, e.getMessage());
        }
    }

    /// The search ran without a lock, so the guest may have written to the hole since.
    private void sendIfStillHole(Volume volume, long offset, long length) throws BlockException {
        try (Hold _ = volume.ranges.shared(offset, length)) {
            long zeroes = new ExtentCursor(volume.disk::extents, offset + length).zeroBytes(offset);
            long from = Volume.cluster(offset);
            long to = volume.wholeBefore(offset + zeroes);
            if (to > from) {
                holes++;
                outgoing.exclusively(() -> {
                    volume.stale.clear(from, to);
                    volume.suspect.clear(from, to);
                    outgoing.wrote(volume, offset, Math.min(volume.size, to * CLUSTER) - offset, Message.NOTHING);
                });
            }
        }
    }
}
