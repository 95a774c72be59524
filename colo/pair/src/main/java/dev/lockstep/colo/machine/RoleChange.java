package dev.lockstep.colo.machine;

/// Why a node changes its role.
public enum RoleChange {
    /// The node takes the role that it had before it was started, or that an operator gives to a new pair.
    START("start", "start"),
    /// The peer handed the primary role over with nothing in flight, or this node did.
    SWITCHOVER("switchover", "switchover"),
    /// The primary was stopped cleanly.
    STOP("failover", "stop"),
    /// The peer is running, and gave the primary role up after a disk failure or a crash.
    HANDOVER("failover", "handover"),
    /// An operator ordered a failover.
    OPERATOR("failover", "operator"),
    /// The primary was lost; or this node was the primary, and its disk failed or its peer was promoted.
    FAILOVER("failover", "failure");

    private final String label;
    private final String trigger;

    RoleChange(String label, String trigger) {
        this.label = label;
        this.trigger = trigger;
    }

    /// Returns the value of a hook's `LOCKSTEP_CAUSE`.
    public String label() {
        return label;
    }

    /// Returns the value of a hook's `LOCKSTEP_TRIGGER`.
    public String trigger() {
        return trigger;
    }

    /// Whether no failure has led to the change.
    public boolean isPlanned() {
        return this == START || this == SWITCHOVER || this == STOP;
    }
}
