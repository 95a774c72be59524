package dev.lockstep.colo.machine;

import java.util.Locale;

/// Why a node changes its role. Logs, events and hooks show the name in lower case.
///
/// @hidden
public enum RoleChange {
    /// The node takes the role that it had before it was started, or that an operator gives to a new pair.
    START,
    /// The peer handed the primary role over with nothing in flight, or this node did.
    SWITCHOVER,
    /// The primary was lost or its disk failed.
    FAILOVER;

    public String label() {
        return name().toLowerCase(Locale.ROOT);
    }
}
