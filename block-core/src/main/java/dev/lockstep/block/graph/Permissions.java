package dev.lockstep.block.graph;

import java.util.Set;

/// Additional permissions of an edge, beyond those implied by its [Access].
///
/// @param taken the permissions that its user holds, whether it uses them or not
/// @param refused the permissions that no other user may hold
public record Permissions(Set<Permission> taken, Set<Permission> refused) {
    /// A permission of QEMU's block graph.
    public enum Permission {
        /// Read consistent data.
        CONSISTENT_READ,
        /// Write any data.
        WRITE,
        /// Write without changing the visible data.
        WRITE_UNCHANGED,
        /// Change the size.
        RESIZE
    }

    /// No additional permissions.
    public static final Permissions NONE = new Permissions(Set.of(), Set.of());

    /// Copies the sets.
    public Permissions {
        taken = Set.copyOf(taken);
        refused = Set.copyOf(refused);
    }
}
