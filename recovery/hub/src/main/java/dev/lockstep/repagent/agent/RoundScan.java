package dev.lockstep.repagent.agent;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.repagent.Protocol.CLUSTER_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.Protocol;
import java.util.ArrayList;
import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One pass over the clusters that a round wants. It sends the holes as writes of zeroes, and lists the rest for the
/// hub to read. A range that becomes stale behind the pass is left to the next round, so no hole is listed unseen.
final class RoundScan {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    /// Shorter ranges are not worth a block status query: 1 MiB.
    private static final int RANGE_CLUSTERS_MIN = 16;

    private final SendQueue outgoing;
    private final List<Range> ranges = new ArrayList<>();
    private int holes;

    /// The first cluster of the current run that is neither listed nor sent.
    private long pending;

    RoundScan(SendQueue outgoing) {
        this.outgoing = outgoing;
    }

    /// Makes the pass, and returns the ranges that the hub is to read. It stops after [Protocol#RANGES_MAX] ranges
    /// and holes.
    List<Range> run(List<Volume> volumes) {
        for (Volume volume : volumes) {
            ClusterBitmap wanted = volume.wanted();
            for (pending = wanted.nextSet(0); pending < wanted.size() && hasRoom(); ) {
                long to = wanted.nextClear(pending);
                try {
                    if (to - pending >= RANGE_CLUSTERS_MIN) {
                        sendHoles(volume, pending, to, false);
                    }
                } catch (BlockException e) {
                    LOG.debug("no block status for '{}', so its holes are read: {}", volume.name, e.getMessage());
                }
                listUpTo(volume, to);
                pending = wanted.nextSet(to);
            }
        }
        return ranges;
    }

    private boolean hasRoom() {
        return ranges.size() + holes < Protocol.RANGES_MAX;
    }

    /// Sends the holes between two clusters. Unless the caller holds them, the guest may write to a hole that was
    /// just found, so each is searched again while it is held.
    private void sendHoles(Volume volume, long from, long to, boolean isHeld) throws BlockException {
        long end = Math.min(volume.size, to * CLUSTER_BYTES);
        ExtentCursor extents = new ExtentCursor(isHeld ? volume.source()::extents : volume.disk::extents, end);
        for (long at = from; at < to && hasRoom(); ) {
            long offset = at * CLUSTER_BYTES;
            long zeroes = extents.zeroBytes(offset);
            long holeEnd = volume.wholeBefore(offset + zeroes);
            if (holeEnd > at && isHeld) {
                outgoing.hole(volume, at, holeEnd);
                holes++;
                listUpTo(volume, at);
                pending = holeEnd;
            } else if (holeEnd > at) {
                try (Hold _ = volume.ranges.shared(offset, zeroes)) {
                    sendHoles(volume, at, holeEnd, true);
                }
            }
            at = Volume.clusterAfter(
                    zeroes > 0 ? offset + zeroes : extents.at(offset).end());
        }
    }

    private void listUpTo(Volume volume, long cluster) {
        while (pending < cluster && hasRoom()) {
            boolean suspect = volume.suspect.get(pending);
            long offset = pending * CLUSTER_BYTES;
            pending = suspect ? volume.suspect.nextClear(pending, cluster) : volume.suspect.nextSet(pending, cluster);
            long end = Math.min(volume.size, pending * CLUSTER_BYTES);
            ranges.add(new Range(volume.id, offset / SECTOR_BYTES, (end - offset) / SECTOR_BYTES, suspect));
        }
    }
}
