package dev.lockstep.unix;

import java.util.List;

/// Keeps the launcher's tuning of `malloc` from the user's programs. A guest's QEMU would share two arenas among all
/// its threads.
public final class ChildEnvironment {
    private ChildEnvironment() {}

    /// Removes the variables that only the launcher has set from a builder's environment, and returns the builder.
    public static ProcessBuilder withoutTuning(ProcessBuilder builder) {
        String names = System.getProperty("lockstep.ownVariables", "");
        builder.environment().keySet().removeAll(List.of(names.split(",")));
        return builder;
    }
}
