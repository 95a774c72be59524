package dev.lockstep.nbd.server.transmission;

import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_DF;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_FUA;

import io.netty.buffer.ByteBuf;

/// The header of the current request. Each connection reuses one instance, so that decoding does not allocate.
/// While a request is executed in pieces, the offset and the length describe the remainder.
final class RequestHeader {
    int magic;
    int flags;
    int type;
    long cookie;
    long offset;

    /// The length of the range, or of a write's payload.
    long length;

    /// The offset as the client sent it.
    long origin;

    /// The [System#nanoTime] at which the request was decoded.
    long beganNanos;

    /// Decodes the header from the next bytes.
    void take(ByteBuf input, boolean extended) {
        magic = input.readInt();
        flags = input.readUnsignedShort();
        type = input.readUnsignedShort();
        cookie = input.readLong();
        origin = input.readLong();
        offset = origin;
        length = extended ? input.readLong() : input.readUnsignedInt();
    }

    boolean isFua() {
        return (flags & CMD_FLAG_FUA) != 0;
    }

    boolean wantsOneChunk() {
        return (flags & CMD_FLAG_DF) != 0;
    }
}
