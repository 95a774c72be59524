package dev.lockstep.control.node;

import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.control.command.Argument;

/// The arguments that switch off the [TargetRules] for one command.
public record TargetConsent(
        @Argument(value = FORCE, otherwise = "false") boolean force,
        @Argument(value = DECRYPT, otherwise = "false") boolean decrypt) {
    public static final String FORCE = "Whether to overwrite a target that contains data. Only in Lockstep.";
    public static final String DECRYPT =
            "Whether the data of an encrypted disk may be stored as plain text. Only in Lockstep.";

    /// Returns the check that the argument `force` selects.
    public static BlankCheck check(boolean force, BlankCheck.Observer observer) {
        return new BlankCheck(BlankCheck.of(force, "").isForced(), "force=true", observer);
    }
}
