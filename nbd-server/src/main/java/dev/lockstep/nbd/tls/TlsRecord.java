package dev.lockstep.nbd.tls;

import java.nio.ByteBuffer;

/// TLS record framing (RFC 8446, 5.1 and 5.2), shared by the two engines that process one record per
/// call.
final class TlsRecord {
    /// The type, the version and the length.
    static final int HEADER_BYTES = 5;

    /// The maximum plaintext size of a record.
    static final int PLAINTEXT_BYTES_MAX = 1 << 14;

    /// The maximum size of a record, including the explicit nonce of TLS 1.2.
    static final int BYTES_MAX = HEADER_BYTES + PLAINTEXT_BYTES_MAX + 256;

    private static final int TYPE_MIN = 20;
    private static final int TYPE_MAX = 24;

    /// The content type of handshake records, except encrypted ones in TLS 1.3.
    private static final int TYPE_HANDSHAKE = 22;

    private TlsRecord() {}

    /// Returns whether the next record is a handshake record.
    static boolean isHandshake(ByteBuffer src) {
        return src.hasRemaining() && src.get(src.position()) == TYPE_HANDSHAKE;
    }

    /// Returns the size of the next record: [#HEADER_BYTES] if its header is incomplete, or 0 if the
    /// data is not a TLS record.
    static int bytes(ByteBuffer src) {
        if (src.remaining() < HEADER_BYTES) {
            return HEADER_BYTES;
        }
        int at = src.position();
        int type = src.get(at);
        int bytes = HEADER_BYTES + (src.getShort(at + 3) & 0xffff);
        boolean valid = type >= TYPE_MIN && type <= TYPE_MAX && src.get(at + 1) == 3 && bytes <= BYTES_MAX;
        return valid ? bytes : 0;
    }

    /// Returns the total remaining bytes of the buffers.
    static long remaining(ByteBuffer[] buffers, int offset, int length) {
        long remaining = 0;
        for (int i = offset; i < offset + length; i++) {
            remaining += buffers[i].remaining();
        }
        return remaining;
    }

    /// Returns the array if it has at least this length, and otherwise a new one that has.
    static byte[] withRoom(byte[] array, int bytes) {
        return array.length >= bytes ? array : new byte[Math.max(bytes, Math.min(2 * array.length, BYTES_MAX))];
    }
}
