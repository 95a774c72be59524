package dev.lockstep.cluster.host;

import java.io.IOException;

/// The replicas of a volume could not grow to the size in the catalog.
public final class SizeRejectedException extends IOException {
    private static final long serialVersionUID = 1;

    private final long sizeBytes;

    public SizeRejectedException(long sizeBytes, IOException cause) {
        super("the replica cannot grow: " + cause.getMessage(), cause);
        this.sizeBytes = sizeBytes;
    }

    public long sizeBytes() {
        return sizeBytes;
    }
}
