package dev.lockstep.repagent.hub.admission;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.repagent.ClusterHasher;
import dev.lockstep.repagent.Protocol;
import java.nio.ByteBuffer;

/// Builds `HASH_REQ` data and reads `HASH_RES` data.
public final class ClusterHashes {
    public static final int CLUSTER_SECTORS = Protocol.CLUSTER_BYTES / SECTOR_BYTES;

    private ClusterHashes() {}

    /// Returns the concatenated hashes of the clusters in a range.
    public static ByteBuffer of(ClusterHasher.Source disk, ExtentCursor.Source extents, long offset, long length)
            throws BlockException {
        int count = (int) Math.ceilDiv(length, (long) Protocol.CLUSTER_BYTES);
        ByteBuffer hashes = ByteBuffer.allocate(count * Protocol.HASH_BYTES);
        ClusterHasher hasher = new ClusterHasher(disk, new ExtentCursor(extents, offset + length));
        for (long at = 0; at < length; at += Protocol.CLUSTER_BYTES) {
            hashes.put(hasher.hash(offset + at, (int) Math.min(Protocol.CLUSTER_BYTES, length - at)));
        }
        return hashes.flip();
    }

    /// Whether a cluster's bit is set in a reply. A missing bit counts as set.
    public static boolean differs(ByteBuffer answer, int index) {
        int at = answer.position() + index / Byte.SIZE;
        return at >= answer.limit() || (answer.get(at) >> index % Byte.SIZE & 1) != 0;
    }
}
