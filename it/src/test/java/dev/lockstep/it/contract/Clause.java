package dev.lockstep.it.contract;

/// What the contract promises with one damaged copy.
enum Clause {
    /// No read returns anything but the last acknowledged write.
    RIGHT_DATA,
    /// No read of a snapshot or a checkpoint returns other data than the disk had then.
RIGHT_SNAPSHOT,
/// No request of a client fails.
    NO_ERROR,
    /// The disk is served without an operator's help.
    UNATTENDED,
    /// A copy that was not damaged still has every acknowledged write.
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
