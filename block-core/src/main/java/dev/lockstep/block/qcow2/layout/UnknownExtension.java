package dev.lockstep.block.qcow2.layout;

import java.nio.ByteBuffer;

/// An unsupported header extension, which is preserved unchanged.
///
/// @param type its number
/// @param data its bytes; read-only
public record UnknownExtension(int type, ByteBuffer data) {
    /// `LSco`, the stage of a COLO secondary. Storing it sets the bit [Features#COLO_STAGE], except in version 2.
    public static final int COLO_STAGE = 0x4c53636f;

    /// Takes a copy of the bytes.
    public UnknownExtension {
        data = ByteBuffer.allocate(data.remaining())
                .put(data.duplicate())
                .flip()
                .asReadOnlyBuffer();
    }

    /// Its bytes, from position to limit.
    @Override
    public ByteBuffer data() {
        return data.duplicate();
    }
}
