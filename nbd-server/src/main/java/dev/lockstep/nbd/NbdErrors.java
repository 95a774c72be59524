package dev.lockstep.nbd;

import dev.lockstep.block.BlockException.Kind;

/// Translates between block device errors and NBD error numbers.
public final class NbdErrors {
    private NbdErrors() {}

    /// Returns the NBD error for a request that the device failed. An out-of-range failure means that the device
    /// has shrunk since the client received its size.
    ///
    /// @param command the request that failed, one of `NbdProtocol.CMD_*`
    public static int errno(Kind kind, int command) {
        return switch (kind) {
            case IO, CORRUPT, TIMEOUT, GONE -> NbdProtocol.EIO;
            case NO_SPACE, OUT_OF_RANGE -> NbdProtocol.ENOSPC;
            case READ_ONLY, DENIED -> NbdProtocol.EPERM;
            case INVALID -> NbdProtocol.EINVAL;
            case UNSUPPORTED -> unsupported(command);
            case NO_MEMORY -> NbdProtocol.ENOMEM;
        };
    }

    /// Returns the kind of an NBD error. An unknown error counts as an invalid request.
    public static Kind kind(int errno) {
        return switch (errno) {
            case NbdProtocol.EPERM -> Kind.READ_ONLY;
            case NbdProtocol.EIO -> Kind.IO;
            case NbdProtocol.ENOMEM -> Kind.NO_MEMORY;
            case NbdProtocol.ENOSPC -> Kind.NO_SPACE;
            case NbdProtocol.ENOTSUP -> Kind.UNSUPPORTED;
            case NbdProtocol.ESHUTDOWN -> Kind.GONE;
            default -> Kind.INVALID;
        };
    }

    /// Returns the symbolic name of an error, such as `ENOSPC`.
    public static String name(int errno) {
        return switch (errno) {
            case NbdProtocol.EPERM -> "EPERM";
            case NbdProtocol.EIO -> "EIO";
            case NbdProtocol.ENOMEM -> "ENOMEM";
            case NbdProtocol.EINVAL -> "EINVAL";
            case NbdProtocol.ENOSPC -> "ENOSPC";
            case NbdProtocol.EOVERFLOW -> "EOVERFLOW";
            case NbdProtocol.ENOTSUP -> "ENOTSUP";
            case NbdProtocol.ESHUTDOWN -> "ESHUTDOWN";
            default -> "error " + errno;
        };
    }

    /// ENOTSUP is allowed only as the reply to a fast zero that would be slow.
    private static int unsupported(int command) {
        return switch (command) {
            case NbdProtocol.CMD_WRITE_ZEROES -> NbdProtocol.ENOTSUP;
            case NbdProtocol.CMD_RESIZE -> NbdProtocol.EPERM;
            default -> NbdProtocol.EINVAL;
        };
    }
}
