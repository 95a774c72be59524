package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import java.io.IOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.FileSystemException;
import java.nio.file.NoSuchFileException;

/// Readable causes for the JDK's file exceptions, whose message is often only the file name.
public final class FileErrors {
    private FileErrors() {}

    /// The cause of an error for an image that another program has locked.
    static final class LockConflict extends Exception {
        private static final long serialVersionUID = 1;
    }

    /// Returns an error for which [#isLockConflict] holds.
    public static BlockException lockConflict(String message) {
        return new BlockException(BlockException.Kind.DENIED, message, new LockConflict());
    }

    /// Whether an image could not be opened because another program has locked it.
    public static boolean isLockConflict(Throwable error) {
        Throwable cause = error.getCause();
        return cause != null && (cause instanceof LockConflict || isLockConflict(cause));
    }

    /// Whether an error or one of its causes reports a full file system or an exceeded quota.
    public static boolean isLackOfSpace(Throwable error) {
        Throwable cause = error.getCause();
        // The JDK has no type for these errors.
        return (error instanceof BlockException it && it.kind() == BlockException.Kind.NO_SPACE)
                || String.valueOf(error.getMessage()).matches(".*(No space left|quota exceeded).*")
                || (cause != null && isLackOfSpace(cause));
    }

    /// Returns the message, with the cause added if the JDK's message is only a path.
    public static String describe(IOException e) {
        return e instanceof FileSystemException file && file.getReason() == null
                ? "%s: %s".formatted(file.getFile(), reason(file))
                : explain(e, e.getMessage() == null ? e.toString() : e.getMessage());
    }

    /// Returns the cause as `strerror` words it, without the file name. In a service it may have a remedy in brackets.
    public static String reason(IOException e) {
        String reason = switch (e) {
            case NoSuchFileException _ -> "No such file or directory";
            case AccessDeniedException _ -> "Permission denied";
            case FileAlreadyExistsException _ -> "File exists";
            case FileSystemException named when named.getReason() != null -> named.getReason();
            default -> e.getMessage() == null ? e.toString() : e.getMessage();
        };
        return explain(e, reason);
    }

    private static String explain(IOException e, String message) {
        return e instanceof FileSystemException it && it.getFile() != null
                ? ServiceSandbox.explain(it.getFile(), message)
                : message;
    }
}
