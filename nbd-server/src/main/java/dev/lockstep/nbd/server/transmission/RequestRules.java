package dev.lockstep.nbd.server.transmission;

import static dev.lockstep.nbd.NbdProtocol.CMD_BLOCK_STATUS;
import static dev.lockstep.nbd.NbdProtocol.CMD_CACHE;
import static dev.lockstep.nbd.NbdProtocol.CMD_DISC;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_DF;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_FAST_ZERO;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_FUA;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_NO_HOLE;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_PAYLOAD_LEN;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_REQ_ONE;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLUSH;
import static dev.lockstep.nbd.NbdProtocol.CMD_READ;
import static dev.lockstep.nbd.NbdProtocol.CMD_RESIZE;
import static dev.lockstep.nbd.NbdProtocol.CMD_TRIM;
import static dev.lockstep.nbd.NbdProtocol.CMD_WRITE;
import static dev.lockstep.nbd.NbdProtocol.CMD_WRITE_ZEROES;
import static dev.lockstep.nbd.NbdProtocol.FLAG_BLOCK_STATUS_PAYLOAD;
import static dev.lockstep.nbd.NbdProtocol.FLAG_READ_ONLY;
import static dev.lockstep.nbd.NbdProtocol.FLAG_SEND_CACHE;
import static dev.lockstep.nbd.NbdProtocol.FLAG_SEND_DF;
import static dev.lockstep.nbd.NbdProtocol.FLAG_SEND_FAST_ZERO;
import static dev.lockstep.nbd.NbdProtocol.FLAG_SEND_FLUSH;
import static dev.lockstep.nbd.NbdProtocol.FLAG_SEND_FUA;
import static dev.lockstep.nbd.NbdProtocol.FLAG_SEND_RESIZE;
import static dev.lockstep.nbd.NbdProtocol.FLAG_SEND_TRIM;
import static dev.lockstep.nbd.NbdProtocol.FLAG_SEND_WRITE_ZEROES;

import dev.lockstep.block.quorum.state.StateLayout;
import dev.lockstep.nbd.ContextSelection.Selected;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.Negotiation.Transmission;
import dev.lockstep.nbd.SiteCommand;
import java.util.List;

/// Validates the requests of one connection against what was negotiated in the handshake.
final class RequestRules {
    final boolean extended;
    final int headerBytes;
    final List<Selected> contexts;
    private final boolean chunked;
    private final int offered;
    private final int blockMask;
    private long size;

    /// Whether the client has negotiated the [SiteCommand]s.
    boolean hasSite;

    /// The largest value that `size` has had.
    private long largest;

    RequestRules(Transmission agreed) {
        this.extended = agreed.style() == HeaderStyle.EXTENDED;
        this.chunked = agreed.style().chunks();
        this.headerBytes = extended ? NbdProtocol.EXTENDED_REQUEST_BYTES : NbdProtocol.REQUEST_BYTES;
        this.contexts = agreed.contexts();
        this.offered = agreed.flags();
        this.blockMask = agreed.blockSize() - 1;
        this.size = agreed.size();
        this.largest = size;
    }

    /// Records that this client has resized the export. Otherwise it keeps the size from its handshake.
    void resized(long bytes) {
        size = bytes;
        largest = Math.max(largest, bytes);
    }

    /// Returns the magic number of a request.
    int magic() {
        return extended ? NbdProtocol.EXTENDED_REQUEST_MAGIC : NbdProtocol.REQUEST_MAGIC;
    }

    /// Returns the payload length; a length beyond a signed long is negative. With extended headers a flag
    /// announces a payload, even for a command that takes none. A write has a payload without the flag too, because
    /// QEMU 10 omits it.
    long payloadBytes(RequestHeader header) {
        boolean follows = header.type == CMD_WRITE
                || (hasSite && SiteCommand.hasPayload(header.type))
                || (extended && (header.flags & CMD_FLAG_PAYLOAD_LEN) != 0);
        return follows ? header.length : 0;
    }

    /// Whether a BLOCK_STATUS request has a payload that selects its contexts.
    boolean hasFilter(RequestHeader header) {
        return header.type == CMD_BLOCK_STATUS && (header.flags & CMD_FLAG_PAYLOAD_LEN) != 0;
    }

    /// Returns the error with which to reject this request, or 0. The range of a request with a context filter is
    /// not known yet; see [#rangeRefusal].
    int refusal(RequestHeader header) {
        int error = commandRefusal(header);
        return error != 0 || hasFilter(header) || SiteCommand.of(header.type) != null ? error : rangeRefusal(header);
    }

    private int siteRefusal(SiteCommand command, RequestHeader header) {
        boolean isWrite = SiteCommand.hasPayload(header.type);
        int allowed = isWrite ? CMD_FLAG_FUA | (extended ? CMD_FLAG_PAYLOAD_LEN : 0) : 0;
        boolean hasValidLength = command.isTransfer()
                ? header.length > 0 && header.length <= SiteCommand.PAYLOAD_BYTES_MAX
                : header.length == command.fixedLength();
        if ((header.flags & ~allowed) != 0 || !hasValidLength || exceedsStateFile(command, header)) {
            return NbdProtocol.EINVAL;
        }
        return switch (command) {
            case INSPECT, OPEN_READ, READ, READ_CHECKSUMS, FLUSH, CLOSE -> 0;
            case CLAIM, OPEN_WRITE, WRITE, WRITE_CHECKSUMS, ZERO_CHECKSUMS, DELETE ->
                (offered & FLAG_READ_ONLY) != 0 ? NbdProtocol.EPERM : 0;
        };
    }

    /// Whether a request would store more than the state and the checksums of this export need.
    private boolean exceedsStateFile(SiteCommand command, RequestHeader header) {
        long end = Integer.toUnsignedLong((int) header.offset) * SiteCommand.SECTOR_BYTES + header.length;
        return switch (command) {
            case OPEN_WRITE -> Long.compareUnsigned(header.offset, StateLayout.FILE_BYTES_MAX) > 0;
            case WRITE_CHECKSUMS -> end > StateLayout.checksumBytes(size);
            default -> false;
        };
    }

    /// Returns whether a rejected request violates the protocol. A write to a read-only export and a range beyond
    /// the end do not: the protocol defines errors for them, and a client may leave those checks to the server.
    boolean isViolation(RequestHeader header) {
        int error = commandRefusal(header);
        return error == 0 ? header.type == CMD_RESIZE || !isBeyondEnd(header) : error != NbdProtocol.EPERM;
    }

    private boolean isBeyondEnd(RequestHeader header) {
        return header.offset < 0 || header.length < 0 || header.offset > size - header.length;
    }

    private int commandRefusal(RequestHeader header) {
        int type = header.type;
        SiteCommand ofSite = hasSite ? SiteCommand.of(type) : null;
        if (ofSite != null) {
            return siteRefusal(ofSite, header);
        }
        int allowed = flagsAllowed(type);
        if (allowed < 0 || (header.flags & ~allowed) != 0) {
            return NbdProtocol.EINVAL;
        }
        if (isWriting(type) && (offered & FLAG_READ_ONLY) != 0) {
            return NbdProtocol.EPERM;
        }
        if ((flagNeeded(type) & ~offered) != 0) {
            return NbdProtocol.EINVAL;
        }
        if (type == CMD_BLOCK_STATUS && contexts.isEmpty()) {
            return NbdProtocol.EINVAL;
        }
        return 0;
    }

    /// Returns the error with which to reject this request's range, or 0.
    int rangeRefusal(RequestHeader header) {
        int type = header.type;
        long offset = header.offset;
        long length = header.length;
        if (type == CMD_DISC || type == CMD_FLUSH) {
            return 0;
        }
        if (type == CMD_RESIZE) {
            return offset < 0 || (offset & blockMask) != 0 ? NbdProtocol.EINVAL : 0;
        }
        if (isBeyondEnd(header)) {
            boolean wasInside = offset >= 0 && length >= 0 && offset <= largest - length;
            return wasInside || (isWriting(type) && type != CMD_TRIM) ? NbdProtocol.ENOSPC : NbdProtocol.EINVAL;
        }
        if (((offset | length) & blockMask) != 0) {
            return NbdProtocol.EINVAL;
        }
        if (type == CMD_READ && length > NbdProtocol.PAYLOAD_BYTES_MAX) {
            return chunked ? NbdProtocol.EOVERFLOW : NbdProtocol.EINVAL;
        }
        return type == CMD_BLOCK_STATUS && length == 0 ? NbdProtocol.EINVAL : 0;
    }

    /// Returns the message for a rejection.
    String explain(RequestHeader header, int error) {
        return switch (error) {
            case NbdProtocol.EPERM -> "the export is read-only";
            case NbdProtocol.ENOSPC -> "the export ends at %d".formatted(size);
            case NbdProtocol.EOVERFLOW -> "a read must not exceed %d bytes".formatted(NbdProtocol.PAYLOAD_BYTES_MAX);
            default ->
                ("command %d with flags 0x%x at %s, %s bytes, is invalid on an export of" + " %d bytes in blocks of %d")
                        .formatted(
                                header.type,
                                header.flags,
                                Long.toUnsignedString(header.offset),
                                Long.toUnsignedString(header.length),
                                size,
                                blockMask + 1);
        };
    }

    private static boolean isWriting(int type) {
        return type == CMD_WRITE || type == CMD_WRITE_ZEROES || type == CMD_TRIM;
    }

    /// FUA is allowed everywhere, as the protocol demands; -1 means an unknown command.
    private int flagsAllowed(int type) {
        int fua = ifOffered(FLAG_SEND_FUA, CMD_FLAG_FUA);
        return switch (type) {
            case CMD_READ -> fua | ifOffered(FLAG_SEND_DF, CMD_FLAG_DF);
            case CMD_WRITE -> fua | (extended ? CMD_FLAG_PAYLOAD_LEN : 0);
            case CMD_DISC, CMD_FLUSH, CMD_TRIM, CMD_CACHE, CMD_RESIZE -> fua;
            case CMD_WRITE_ZEROES -> fua | CMD_FLAG_NO_HOLE | ifOffered(FLAG_SEND_FAST_ZERO, CMD_FLAG_FAST_ZERO);
            case CMD_BLOCK_STATUS ->
                fua | CMD_FLAG_REQ_ONE | ifOffered(FLAG_BLOCK_STATUS_PAYLOAD, CMD_FLAG_PAYLOAD_LEN);
            default -> -1;
        };
    }

    private int ifOffered(int transmissionFlag, int commandFlag) {
        return (offered & transmissionFlag) != 0 ? commandFlag : 0;
    }

    /// The transmission flag without which the command is unknown.
    private static int flagNeeded(int type) {
        return switch (type) {
            case CMD_FLUSH -> FLAG_SEND_FLUSH;
            case CMD_TRIM -> FLAG_SEND_TRIM;
            case CMD_CACHE -> FLAG_SEND_CACHE;
            case CMD_WRITE_ZEROES -> FLAG_SEND_WRITE_ZEROES;
            case CMD_RESIZE -> FLAG_SEND_RESIZE;
            default -> 0;
        };
    }
}
