package dev.lockstep.colo.machine;

/// What is known about the data on a node's disks. A disk is *unproven* if the node has no record for that storage, or
/// if it was changed while the node was stopped and now looks blank.
public enum DiskContent {
    /// No disk is unproven, or the node has had a session or a promotion since its start.
    OWN,
    /// The node is reading its unproven disks, and has found no data so far.
    CHECKING,
    /// The unproven disks hold only zeroes.
    BLANK,
    /// An unproven disk has data. From a comparison: the peer has data that this node lacks.
    DATA,
    /// Only from a comparison: it has found no difference so far.
    COMPARING,
    /// Only from a comparison: this node has all of the peer's data, or a forced first promotion has given that up.
    EXPENDABLE;

    /// Whether disks with this content may be copied over those of a peer.
    public boolean mayFill(Message.Known target) {
        return target.allowOverwrite()
                || switch (target.content()) {
                    case OWN -> this == OWN;
                    // A peer with a record may have further disks, which are its own.
                    case BLANK -> this == OWN || target.record().isEmpty();
                    case EXPENDABLE -> true;
                    case CHECKING, DATA, COMPARING -> false;
                };
    }

    /// Whether a check or a comparison is still running.
    public boolean isPending() {
        return this == CHECKING || this == COMPARING;
    }

    /// Whether the node's own check has found no data so far. That is not enough to overwrite a disk.
    public boolean looksBlank() {
        return this == CHECKING || this == BLANK;
    }

    /// Whether the node accepts a resync only from a primary that has compared the disks, or is forced.
    public boolean isProtected() {
        return this == CHECKING || this == DATA;
    }
}
