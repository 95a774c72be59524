package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;
import dev.lockstep.repagent.Protocol;
import java.nio.ByteBuffer;
import java.security.MessageDigest;

/// Tells clusters apart without sending them.
final class ClusterHashes {
    static final int CLUSTER_SECTORS = Protocol.CLUSTER_BYTES / Protocol.SECTOR_BYTES;

    /// Where the clusters are.
    @FunctionalInterface
    interface Source {
        void read(long offset, ByteBuffer target) throws BlockException;
    }

    private ClusterHashes() {}

    /// The hashes of the clusters of a range, one after the other.
    static ByteBuffer of(Source disk, long offset, long length) throws BlockException {
        int count = (int) Math.ceilDiv(length, (long) Protocol.CLUSTER_BYTES);
        ByteBuffer hashes = ByteBuffer.allocate(count * Protocol.HASH_BYTES);
        ByteBuffer cluster = ByteBuffer.allocate(Protocol.CLUSTER_BYTES);
        MessageDigest digest = Protocol.sha256();
        for (long at = 0; at < length; at += Protocol.CLUSTER_BYTES) {
            disk.read(offset + at, cluster.clear().limit((int) Math.min(Protocol.CLUSTER_BYTES, length - at)));
            digest.update(cluster.flip());
            hashes.put(digest.digest(), 0, Protocol.HASH_BYTES);
        }
        return hashes.flip();
    }

    /// Whether a cluster's bit is set in the answer; one that is missing differs.
    static boolean differs(ByteBuffer answer, int index) {
        int at = answer.position() + index / Byte.SIZE;
        return at >= answer.limit() || (answer.get(at) >> index % Byte.SIZE & 1) != 0;
    }
}
