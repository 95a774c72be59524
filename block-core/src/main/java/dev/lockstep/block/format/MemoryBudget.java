package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;

/// Limits the heap memory of one pass over an image. Not thread-safe.
public final class MemoryBudget {
    private final String description;
    private final long limitBytes;
    private long takenBytes;

    /// Creates an unused budget.
    ///
    /// @param description identifies the image in error messages
    public MemoryBudget(String description, long limitBytes) {
        this.description = description;
        this.limitBytes = limitBytes;
    }

    /// Charges `bytes` to the budget.
    ///
    /// @throws BlockException with `NO_MEMORY` if the limit is exceeded
    public void take(long bytes) throws BlockException {
        takenBytes += bytes;
        if (takenBytes > limitBytes) {
            throw new BlockException(
                    Kind.NO_MEMORY,
                    ("%s: checking the image needs more than %d MiB of memory; raise the Java heap with "
                                    + "LOCKSTEP_JAVA_OPTS=-Xmx...")
                            .formatted(description, limitBytes >> 20));
        }
    }
}
