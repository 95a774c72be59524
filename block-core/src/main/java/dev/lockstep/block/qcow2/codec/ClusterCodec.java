package dev.lockstep.block.qcow2.codec;

import dev.lockstep.block.BlockException;
import java.nio.ByteBuffer;

/// Compresses and decompresses clusters. Thread-safe. All buffers must be direct.
public sealed interface ClusterCodec permits DeflateCodec, ZstdCodec {
    /// Compression type 0: raw deflate with a 4 KiB window.
    static ClusterCodec deflate() {
        return DeflateCodec.INSTANCE;
    }

    /// Compression type 1: zstd frames. The library is loaded on first use.
    static ClusterCodec zstd() {
        return ZstdCodec.INSTANCE;
    }

    /// Compresses a whole cluster.
    ///
    /// @param target receives the result, and its position advances past it
    /// @return false if the result does not fit; the contents of `target` are then undefined and its
    ///     position is unchanged
    /// @throws BlockException with `UNSUPPORTED` if the library is not available
    boolean compress(ByteBuffer cluster, ByteBuffer target) throws BlockException;

    /// Fills `cluster` from its position to its limit.
    ///
    /// @param stored the compressed data, possibly followed by other bytes; its position is undefined
    ///     afterwards
    /// @throws BlockException with `CORRUPT` if the data does not yield a cluster, and as [#compress]
    void decompress(ByteBuffer stored, ByteBuffer cluster) throws BlockException;
}
