package dev.lockstep.export.fuse;

import dev.lockstep.block.BlockException;
import java.io.IOException;

/// The error number that a request returns to the program that uses the file.
final class FuseError extends IOException {
    private static final long serialVersionUID = 1L;

    static final int EPERM = 1;
    static final int ENOENT = 2;
    static final int EIO = 5;
    static final int ENXIO = 6;
    static final int EAGAIN = 11;
    static final int ENOMEM = 12;
    static final int EACCES = 13;
    static final int ENODEV = 19;
    static final int EINVAL = 22;
    static final int ENOSPC = 28;
    static final int EROFS = 30;
    static final int EDEADLK = 35;
    static final int ENOSYS = 38;
    static final int EOPNOTSUPP = 95;
    static final int ENOTCONN = 107;

    private final int number;

    FuseError(int number) {
        super("error " + number);
        this.number = number;
    }

    /// Returns the error number for any failure of a request.
    static int numberOf(IOException failure) {
        return switch (failure) {
            case FuseError error -> error.number;
            case BlockException block ->
                switch (block.kind()) {
                    case NO_SPACE -> ENOSPC;
                    case READ_ONLY -> EROFS;
                    case INVALID -> EINVAL;
                    case UNSUPPORTED -> EOPNOTSUPP;
                    case DENIED -> EPERM;
                    case NO_MEMORY -> ENOMEM;
                    default -> EIO;
                };
            default -> EIO;
        };
    }
}
