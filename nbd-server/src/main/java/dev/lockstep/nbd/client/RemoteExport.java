package dev.lockstep.nbd.client;

import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.OptionReply;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// An export as the server described it in the handshake.
///
/// @param name the server's name for it
/// @param description empty if there is none
/// @param size in bytes
/// @param flags `NbdProtocol.FLAG_*`
/// @param blockSizes the block size constraints, or null if the server sent none
/// @param headers the negotiated header style
/// @param contexts the negotiated metadata contexts
public record RemoteExport(
        String name,
        String description,
        long size,
        int flags,
        OptionReply.@Nullable InfoBlockSize blockSizes,
        HeaderStyle headers,
        List<OptionReply.MetaContext> contexts) {

    private static final int PREFERRED_BLOCK_DEFAULT = 4096;

    /// The flags that an export must still have after a reconnect.
    private static final int CAPABILITIES = NbdProtocol.FLAG_SEND_FLUSH
            | NbdProtocol.FLAG_SEND_FUA
            | NbdProtocol.FLAG_SEND_TRIM
            | NbdProtocol.FLAG_SEND_WRITE_ZEROES
            | NbdProtocol.FLAG_SEND_DF
            | NbdProtocol.FLAG_CAN_MULTI_CONN
            | NbdProtocol.FLAG_SEND_CACHE
            | NbdProtocol.FLAG_SEND_FAST_ZERO
            | NbdProtocol.FLAG_BLOCK_STATUS_PAYLOAD;

    /// The largest length in a compact request header.
    private static final long COMPACT_LENGTH_MAX = 0xffff_ffffL;

    /// Returns a copy with the given size in bytes.
    public RemoteExport withSize(long bytes) {
        return new RemoteExport(name, description, bytes, flags, blockSizes, headers, contexts);
    }

    /// Whether a transmission flag is set.
    public boolean has(int flag) {
        return (flags & flag) != 0;
    }

    /// Every offset and length is a multiple of this many bytes; a power of two.
    public int minimumBlock() {
        return blockSizes == null ? 1 : blockSizes.minimum();
    }

    /// Requests of multiples of this many bytes are cheapest; a power of two.
    public int preferredBlock() {
        return blockSizes == null ? PREFERRED_BLOCK_DEFAULT : blockSizes.preferred();
    }

    /// The longest read or write in one request; a multiple of [#minimumBlock].
    public int payloadMax() {
        if (blockSizes == null) {
            return NbdProtocol.PAYLOAD_BYTES_MAX;
        }
        long usable = Math.min(blockSizes.maximum(), NbdProtocol.PAYLOAD_BYTES_MAX);
        return (int) (usable - usable % blockSizes.minimum());
    }

    /// Returns the ID of a metadata context, or null if it was not negotiated.
    @Nullable
    Integer contextId(String context) {
        for (OptionReply.MetaContext agreed : contexts) {
            if (agreed.name().equals(context)) {
                return agreed.id();
            }
        }
        return null;
    }

    boolean hasContext(int id) {
        for (OptionReply.MetaContext agreed : contexts) {
            if (agreed.id() == id) {
                return true;
            }
        }
        return false;
    }

    /// Describes what this export has lost compared with `before`, or returns null if nothing.
    @Nullable
    String missingCapability(RemoteExport before, boolean onlyReads) {
        if (onlyReads ? size != before.size : size < before.size) {
            return "the export has %d bytes instead of %d".formatted(size, before.size);
        }
        if (onlyReads && !before.description.isEmpty() && !description.equals(before.description)) {
            return "the export is '%s' instead of '%s'".formatted(description, before.description);
        }
        int was = before.flags & (onlyReads ? NbdProtocol.FLAG_SEND_FLUSH : CAPABILITIES);
        boolean lostWriting = !onlyReads && has(NbdProtocol.FLAG_READ_ONLY) && !before.has(NbdProtocol.FLAG_READ_ONLY);
        if ((was & flags) != was || lostWriting) {
            return "the export has fewer capabilities: its flags are 0x%x instead of 0x%x"
                    .formatted(flags, before.flags);
        }
        if (minimumBlock() > before.minimumBlock() || payloadMax() < before.payloadMax()) {
            return "the export has stricter block sizes: %s instead of %s".formatted(blockSizes, before.blockSizes);
        }
        if (headers.compareTo(before.headers) < 0) {
            return "the server has only %s headers instead of %s".formatted(headers, before.headers);
        }
        for (OptionReply.MetaContext context : before.contexts) {
            if (contextId(context.name()) == null) {
                return "the server no longer provides the metadata context '%s'".formatted(context.name());
            }
        }
        return null;
    }

    /// Returns why a request is invalid for this export, or null if it is valid.
    @Nullable
    String refusal(int command, int requestFlags, long offset, long length) {
        if (command == ClientRequest.NOTHING
                || (command == NbdProtocol.CMD_RESIZE && has(NbdProtocol.FLAG_SEND_RESIZE))) {
            return null;
        }
        if (!knows(command)) {
            return "the server does not offer this command";
        }
        if ((requestFlags & ~allowedFlags(command)) != 0) {
            return "the server does not offer these flags: 0x%x".formatted(requestFlags);
        }
        if (command == NbdProtocol.CMD_FLUSH || command == NbdProtocol.CMD_DISC) {
            return offset == 0 && length == 0 ? null : "it has no range";
        }
        if (offset < 0 || length <= 0 || offset > size - length) {
            return "the export ends at 0x%x".formatted(size);
        }
        if (offset % minimumBlock() != 0 || length % minimumBlock() != 0) {
            return "the server's block size is %d".formatted(minimumBlock());
        }
        boolean hasPayload = command == NbdProtocol.CMD_READ || command == NbdProtocol.CMD_WRITE;
        long max = hasPayload ? payloadMax() : rangeMax();
        return length > max ? "the server accepts at most %d bytes in one request".formatted(max) : null;
    }

    /// The longest range of a request without a payload.
    private long rangeMax() {
        return headers == HeaderStyle.EXTENDED ? Long.MAX_VALUE : COMPACT_LENGTH_MAX;
    }

    private boolean knows(int command) {
        boolean writable = !has(NbdProtocol.FLAG_READ_ONLY);
        return switch (command) {
            case NbdProtocol.CMD_READ, NbdProtocol.CMD_DISC -> true;
            case NbdProtocol.CMD_WRITE -> writable;
            case NbdProtocol.CMD_FLUSH -> has(NbdProtocol.FLAG_SEND_FLUSH);
            case NbdProtocol.CMD_TRIM -> writable && has(NbdProtocol.FLAG_SEND_TRIM);
            case NbdProtocol.CMD_CACHE -> has(NbdProtocol.FLAG_SEND_CACHE);
            case NbdProtocol.CMD_WRITE_ZEROES -> writable && has(NbdProtocol.FLAG_SEND_WRITE_ZEROES);
            case NbdProtocol.CMD_BLOCK_STATUS -> !contexts.isEmpty();
            default -> false;
        };
    }

    private int allowedFlags(int command) {
        int fua = has(NbdProtocol.FLAG_SEND_FUA) ? NbdProtocol.CMD_FLAG_FUA : 0;
        return switch (command) {
            case NbdProtocol.CMD_READ -> has(NbdProtocol.FLAG_SEND_DF) ? NbdProtocol.CMD_FLAG_DF : 0;
            case NbdProtocol.CMD_WRITE, NbdProtocol.CMD_TRIM -> fua;
            case NbdProtocol.CMD_WRITE_ZEROES ->
                fua
                        | NbdProtocol.CMD_FLAG_NO_HOLE
                        | (has(NbdProtocol.FLAG_SEND_FAST_ZERO) ? NbdProtocol.CMD_FLAG_FAST_ZERO : 0);
            case NbdProtocol.CMD_BLOCK_STATUS ->
                NbdProtocol.CMD_FLAG_REQ_ONE
                        | (has(NbdProtocol.FLAG_BLOCK_STATUS_PAYLOAD) ? NbdProtocol.CMD_FLAG_PAYLOAD_LEN : 0);
            default -> 0;
        };
    }
}
