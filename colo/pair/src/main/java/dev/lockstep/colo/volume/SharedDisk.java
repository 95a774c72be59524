package dev.lockstep.colo.volume;

import dev.lockstep.block.RangeLock;
import dev.lockstep.nbd.client.UnflushedWrites;
import java.util.concurrent.atomic.AtomicLong;

/// What the connections of one host to one disk of a [Volume] share.
///
/// @param writeOrder orders their overlapping writes
/// @param furtherWrites the counter that their [CommitPattern]s share
record SharedDisk(RangeLock writeOrder, UnflushedWrites unflushed, AtomicLong furtherWrites) {
    SharedDisk() {
        this(new RangeLock(), new UnflushedWrites(UnflushedWrites.Unverifiable.LOST), new AtomicLong());
    }
}
