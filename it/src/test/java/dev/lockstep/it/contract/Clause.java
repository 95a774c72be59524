package dev.lockstep.it.contract;

/// What the contract promises with one damaged copy.
enum Clause {
    /// No read returns anything but the last acknowledged write.
    RIGHT_DATA,
    /// No read of a snapshot or a checkpoint returns other data than the disk had then.
    RIGHT_SNAPSHOT,
    /// The disk does not return to its checkpoint by itself.
    NO_ROLLBACK,
    /// An unflushed write survives if a good copy keeps its power.
    UNFLUSHED_WRITE,
    /// No request of a client fails.
    NO_ERROR,
    /// The disk is served without an operator's help.
    UNATTENDED,
    /// The data of a copy that was not damaged survives, and is served.
    GOOD_COPY,
    /// Copies that are reported as in sync, and that pass a verification, have the right data.
    TRUE_STATUS,
    /// The repair finds the right copy without the operator naming it.
    DECIDED,
    /// The snapshot or the checkpoint can be restored.
    REVERTIBLE,
    /// After the advised repair, all copies are in sync and right. No limit waives this.
    RECOVERY
}
