package dev.lockstep.block;

import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// The failure of a request to a block device. Callers act on [#kind]. The message names the device, the range and
/// the cause. It omits the credentials of URLs.
public final class BlockException extends IOException {
    private static final long serialVersionUID = 1L;

    /// The category of a failure, from which the NBD error and the QMP error class are derived.
    public enum Kind {
        /// The medium or its transport failed.
        IO,
        /// There is no space left.
        NO_SPACE,
        /// The device is read-only.
        READ_ONLY,
        /// The range lies beyond the end of the device.
        OUT_OF_RANGE,
        /// The request is invalid for this device.
        INVALID,
        /// The device does not support the operation.
        UNSUPPORTED,
        /// Access was denied by file permissions or by another process's lock.
        DENIED,
        /// The device's own metadata is inconsistent.
        CORRUPT,
        /// The request timed out.
        TIMEOUT,
        /// The device is closed, has failed permanently, or has lost its peer.
        GONE,
        /// Memory for the request could not be allocated.
        NO_MEMORY
    }

    private final Kind kind;

    /// Creates a failure without a cause.
    public BlockException(Kind kind, String message) {
        this(kind, message, null);
    }

    /// Creates a failure with its cause.
    public BlockException(Kind kind, String message, @Nullable Throwable cause) {
        super(Urls.redact(String.valueOf(message)), cause);
        this.kind = kind;
    }

    /// Returns the category of the failure.
    public Kind kind() {
        return kind;
    }

    /// Returns the message, which is never null.
    @Override
    public String getMessage() {
        return String.valueOf(super.getMessage());
    }

    /// Returns a copy for another thread that waited for the same operation, with that thread's stack trace.
    public BlockException again() {
        return new BlockException(kind, getMessage(), this);
    }

    /// Describes a failed request: `file a.raw: write of 4096 bytes at 0x1000: No space left`.
    public static BlockException at(
            Kind kind, BlockDevice device, String operation, long offset, long length, String reason) {
        return new BlockException(
                kind,
                "%s: %s of %d bytes at 0x%x: %s".formatted(device.description(), operation, length, offset, reason));
    }
}
