package dev.lockstep.block.qcow2.codec;

import java.nio.ByteBuffer;

/// The state of a deflater. Not thread-safe.
interface RawDeflater extends AutoCloseable {
    /// Compresses the remaining bytes of `source`.
    ///
    /// @return the compressed size, or -1 if `target` is too small
    int deflate(ByteBuffer source, ByteBuffer target);

    /// Frees the native state.
    @Override
    void close();
}
