package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;

/// A file of a machine in which the hub has found damage.
///
/// @param file the name of the file in the machine's directory
/// @param problem what is damaged and which recovery points are affected, for the operator
record Damage(String file, String problem) {
    /// Returns the error for a read of the damaged data.
    BlockException error() {
        return new BlockException(BlockException.Kind.CORRUPT, message());
    }

    String message() {
        return "%s is damaged: %s".formatted(file, problem);
    }
}
