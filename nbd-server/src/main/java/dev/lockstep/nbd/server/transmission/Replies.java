package dev.lockstep.nbd.server.transmission;

import static dev.lockstep.nbd.NbdProtocol.EXTENDED_REPLY_BYTES;
import static dev.lockstep.nbd.NbdProtocol.EXTENDED_REPLY_MAGIC;
import static dev.lockstep.nbd.NbdProtocol.OFFSET_DATA_BYTES;
import static dev.lockstep.nbd.NbdProtocol.OFFSET_HOLE_BYTES;
import static dev.lockstep.nbd.NbdProtocol.REPLY_FLAG_DONE;
import static dev.lockstep.nbd.NbdProtocol.REPLY_TYPE_ERROR;
import static dev.lockstep.nbd.NbdProtocol.REPLY_TYPE_ERROR_OFFSET;
import static dev.lockstep.nbd.NbdProtocol.REPLY_TYPE_NONE;
import static dev.lockstep.nbd.NbdProtocol.REPLY_TYPE_OFFSET_DATA;
import static dev.lockstep.nbd.NbdProtocol.REPLY_TYPE_OFFSET_HOLE;
import static dev.lockstep.nbd.NbdProtocol.SIMPLE_REPLY_BYTES;
import static dev.lockstep.nbd.NbdProtocol.SIMPLE_REPLY_MAGIC;
import static dev.lockstep.nbd.NbdProtocol.STRUCTURED_REPLY_BYTES;
import static dev.lockstep.nbd.NbdProtocol.STRUCTURED_REPLY_MAGIC;

import dev.lockstep.nbd.HeaderStyle;
import io.netty.buffer.ByteBuf;
import java.nio.charset.StandardCharsets;

/// Encodes the transmission replies of one connection, whose header style is fixed. It is one class with branches
/// because a predictable branch costs nothing, while a call with three targets is not inlined.
///
/// A reply is identified by its request's cookie and, with extended headers, by the request's original offset
/// (`origin`).
final class Replies {
    /// The maximum length of an error message: enough for one sentence.
    private static final int MESSAGE_BYTES_MAX = 512;

    /// The position of an error that has no offset.
    static final long NOWHERE = -1;

    /// Whether replies are structured, so that a read may be answered in several chunks and holes omitted.
    final boolean chunked;

    /// The size of the header of an unfragmented read reply.
    final int readHeaderBytes;

    /// The header of one chunk.
    final int chunkBytes;

    /// The maximum size of an error reply.
    final int errorBytesMax;

    final boolean extended;

    Replies(HeaderStyle style) {
        extended = style == HeaderStyle.EXTENDED;
        chunked = style.chunks();
        chunkBytes = extended ? EXTENDED_REPLY_BYTES : STRUCTURED_REPLY_BYTES;
        readHeaderBytes = chunked ? dataHeaderBytes() : SIMPLE_REPLY_BYTES;
        errorBytesMax = chunkBytes + 4 + 2 + MESSAGE_BYTES_MAX + 8;
    }

    /// The size of the header of a data chunk.
    int dataHeaderBytes() {
        return chunkBytes + OFFSET_DATA_BYTES;
    }

    /// The size of a hole chunk.
    int holeBytes() {
        return chunkBytes + OFFSET_HOLE_BYTES;
    }

    /// Writes a success reply without data. It is a simple reply where that is allowed, because that is shorter.
    void success(ByteBuf out, long cookie, long origin) {
        if (extended) {
            chunk(out, REPLY_FLAG_DONE, REPLY_TYPE_NONE, cookie, origin, 0);
        } else {
            simple(out, 0, cookie);
        }
    }

    /// Appends the reply to a zero-length read.
    void nothing(ByteBuf out, long cookie, long origin) {
        if (chunked) {
            chunk(out, REPLY_FLAG_DONE, REPLY_TYPE_NONE, cookie, origin, 0);
        } else {
            simple(out, 0, cookie);
        }
    }

    /// Appends the header for `length` bytes of read data: that of a data chunk or of a simple reply.
    ///
    /// @param flags [NbdProtocol#REPLY_FLAG_DONE] if this is the last data of the reply
    void data(ByteBuf out, int flags, long cookie, long origin, long offset, int length) {
        if (chunked) {
            int bytes = OFFSET_DATA_BYTES + length;
            chunk(out, flags, REPLY_TYPE_OFFSET_DATA, cookie, origin, bytes);
            out.writeLong(offset);
        } else {
            simple(out, 0, cookie);
        }
    }

    /// Appends a hole chunk.
    void hole(ByteBuf out, int flags, long cookie, long origin, long offset, int length) {
        chunk(out, flags, REPLY_TYPE_OFFSET_HOLE, cookie, origin, OFFSET_HOLE_BYTES);
        out.writeLong(offset);
        out.writeInt(length);
    }

    /// Writes an error reply, with a message if the client supports chunks.
    ///
    /// @param at the offset of the failure, before which everything succeeded, or [#NOWHERE]
    void error(ByteBuf out, long cookie, long origin, int error, String message, long at) {
        if (!chunked) {
            simple(out, error, cookie);
            return;
        }
        byte[] text = message.getBytes(StandardCharsets.UTF_8);
        int bytes = Math.min(text.length, MESSAGE_BYTES_MAX);
        int length = 4 + 2 + bytes;
        if (at == NOWHERE) {
            chunk(out, REPLY_FLAG_DONE, REPLY_TYPE_ERROR, cookie, origin, length);
        } else {
            chunk(out, REPLY_FLAG_DONE, REPLY_TYPE_ERROR_OFFSET, cookie, origin, length + 8);
        }
        out.writeInt(error);
        out.writeShort(bytes);
        out.writeBytes(text, 0, bytes);
        if (at != NOWHERE) {
            out.writeLong(at);
        }
    }

    /// Appends the header of a chunk with a payload of `length` bytes.
    void chunk(ByteBuf out, int flags, int type, long cookie, long origin, int length) {
        out.writeInt(extended ? EXTENDED_REPLY_MAGIC : STRUCTURED_REPLY_MAGIC);
        out.writeShort(flags);
        out.writeShort(type);
        out.writeLong(cookie);
        if (extended) {
            out.writeLong(origin);
            out.writeLong(length);
        } else {
            out.writeInt(length);
        }
    }

    private static void simple(ByteBuf out, int error, long cookie) {
        out.writeInt(SIMPLE_REPLY_MAGIC);
        out.writeInt(error);
        out.writeLong(cookie);
    }
}
