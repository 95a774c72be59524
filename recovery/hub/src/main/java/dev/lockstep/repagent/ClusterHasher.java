package dev.lockstep.repagent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.copy.ExtentCursor;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import org.jspecify.annotations.Nullable;

/// Computes the cluster hashes of `HASH_REQ` in one forward pass, without reading holes. Not thread-safe.
@SuppressWarnings("InvalidBlockTag")
public final class ClusterHasher {
    /// Reads from the disk.
    @FunctionalInterface
    public interface Source {
        /// Fills the buffer.
        void read(long offset, ByteBuffer target) throws BlockException;
    }

    private static final byte[] ZERO_HASH = Protocol.sha256().digest(new byte[Protocol.CLUSTER_BYTES]);

    private final Source disk;
    private final @Nullable ExtentCursor extents;
    private final MessageDigest digest = Protocol.sha256();
    private final ByteBuffer cluster = CopyBuffers.allocate(Protocol.CLUSTER_BYTES);

    /// Creates a hasher.
    ///
    /// @param extents the disk's holes; null to read every cluster
    public ClusterHasher(Source disk, @Nullable ExtentCursor extents) {
        this.disk = disk;
        this.extents = extents;
    }

    /// Returns the [Protocol#HASH_BYTES] of a cluster's hash.
    ///
    /// @param length [Protocol#CLUSTER_BYTES], or less at the end of the disk
    public ByteBuffer hash(long offset, int length) throws BlockException {
        byte[] hash = ZERO_HASH;
        if (extents == null || extents.zeroBytes(offset) < Protocol.CLUSTER_BYTES) {
            disk.read(offset, cluster.clear().limit(length));
            digest.update(cluster.flip());
            hash = digest.digest();
        }
        return ByteBuffer.wrap(hash, 0, Protocol.HASH_BYTES).asReadOnlyBuffer();
    }
}
