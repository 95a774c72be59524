package dev.lockstep.cluster.host;

import java.io.IOException;

/// The replicas of a volume could not grow to the size in the catalog.
public final class SizeRejectedException extends IOException {
    /// The start of the message. Hosts of release 0.2.0-beta3 identify this failure by it, so it must not change.
    static final String PREFIX = "the replica cannot grow: ";

    private static final long serialVersionUID = 1;

    private final long sizeBytes;

    public SizeRejectedException(long sizeBytes, IOException cause) {
        super(PREFIX + cause.getMessage(), cause);
        this.sizeBytes = sizeBytes;
    }

    public long sizeBytes() {
        return sizeBytes;
    }
}
