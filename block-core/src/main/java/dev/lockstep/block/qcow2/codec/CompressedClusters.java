package dev.lockstep.block.qcow2.codec;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.BufferPool;
import java.nio.ByteBuffer;
import org.jspecify.annotations.Nullable;

/// Reads and compresses the clusters of one image.
public final class CompressedClusters {
    private final BlockDevice file;
    private final ClusterCodec codec;
    private final int clusterBytes;
    private final ClusterCache cache;

    /// Creates the reader. The caller keeps ownership of `file`.
    public CompressedClusters(BlockDevice file, ClusterCodec codec, int clusterBytes) {
        this.file = file;
        this.codec = codec;
        this.clusterBytes = clusterBytes;
        cache = new ClusterCache(clusterBytes);
    }

    /// Reads part of a compressed cluster.
    ///
    /// @param hostOffset the file offset of the compressed data
    /// @param storedBytes an upper bound on its size, at most two clusters
    /// @param from the offset in the cluster
    /// @param target must not extend past the end of the cluster
    /// @throws BlockException with `CORRUPT` if the data is damaged
    public void read(long hostOffset, int storedBytes, int from, ByteBuffer target) throws BlockException {
        if (target.remaining() < clusterBytes || !target.isDirect()) {
            cache.read(hostOffset, from, target, cluster -> load(hostOffset, storedBytes, cluster));
        } else if (!cache.readIfPresent(hostOffset, from, target)) {
            load(hostOffset, storedBytes, target);
        }
    }

    /// Reads part of a cluster if it is cached, without blocking.
    public boolean readNow(long hostOffset, int from, ByteBuffer target) {
        return cache.readIfPresent(hostOffset, from, target);
    }

    /// Invalidates a host offset that is about to be reused. No reader may still use the old cluster.
    public void replaced(long hostOffset) {
        cache.forget(hostOffset);
    }

    /// The result of compressing a cluster.
    public static final class Result implements AutoCloseable {
        private final @Nullable ByteBuffer stored;
        private final ByteBuffer memory;

        private Result(@Nullable ByteBuffer stored, ByteBuffer memory) {
            this.stored = stored;
            this.memory = memory;
        }

        /// Returns the compressed data, or null if the cluster did not shrink.
        public @Nullable ByteBuffer stored() {
            return stored;
        }

        @Override
        public void close() {
            BufferPool.SHARED.release(memory);
        }
    }

    /// Compresses a cluster. A source that is shorter than a cluster is filled up with zeroes.
    public Result compress(ByteBuffer source) throws BlockException {
        ByteBuffer buffer = BufferPool.SHARED.take(2 * clusterBytes);
        ByteBuffer cluster = whole(source, buffer.slice(0, clusterBytes));
        ByteBuffer stored = buffer.slice(clusterBytes, clusterBytes - 1);
        return new Result(codec.compress(cluster, stored) ? stored.flip() : null, buffer);
    }

    private ByteBuffer whole(ByteBuffer source, ByteBuffer buffer) {
        if (source.isDirect() && source.remaining() == clusterBytes) {
            ByteBuffer cluster = source.slice();
            source.position(source.limit());
            return cluster;
        }
        buffer.put(source);
        while (buffer.hasRemaining()) {
            buffer.put((byte) 0);
        }
        return buffer.flip();
    }

    private void load(long hostOffset, int storedBytes, ByteBuffer cluster) throws BlockException {
        if (hostOffset >= file.size()) {
            throw damaged(hostOffset, "the file ends before it", null);
        }
        int length = (int) Math.min(storedBytes, file.size() - hostOffset);
        ByteBuffer buffer = BufferPool.SHARED.take(length);
        try {
            file.read(hostOffset, buffer.slice(0, length));
            try {
                codec.decompress(buffer.slice(0, length), cluster);
            } catch (BlockException e) {
                throw damaged(hostOffset, e.getMessage(), e);
            }
        } finally {
            BufferPool.SHARED.release(buffer);
        }
    }

    private BlockException damaged(long hostOffset, String why, @Nullable BlockException cause) {
        return new BlockException(
                cause == null ? Kind.CORRUPT : cause.kind(),
                "%s: the compressed cluster at 0x%x: %s".formatted(file.description(), hostOffset, why),
                cause);
    }
}
