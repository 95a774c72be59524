package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;

/// A file in which damage has been found.
///
/// @param file the name of the file in its directory
/// @param problem what is damaged, for the operator
public record Damage(String file, String problem) {
    /// Returns the error for a read of the damaged data.
    public BlockException error() {
        return new BlockException(BlockException.Kind.CORRUPT, message());
    }

    public String message() {
        return "%s is damaged: %s".formatted(file, problem);
    }
}
