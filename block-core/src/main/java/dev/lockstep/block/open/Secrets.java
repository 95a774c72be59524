package dev.lockstep.block.open;

import org.jspecify.annotations.Nullable;

/// Looks up the passwords and keys that options refer to.
@FunctionalInterface
public interface Secrets {
    /// No secrets.
    Secrets NONE = _ -> null;

    /// Returns the secret with this ID, or null.
    byte @Nullable [] find(String id);
}
