package dev.lockstep.colo.machine.members;

/// A failure of the work on a member's snapshots, which is tried again.
///
/// @param reason a sentence for the operator
record SnapshotError(Kind kind, String reason) {
    /// The work that has failed.
    enum Kind {
        COPY,
        DELETION,
        REVERT
    }
}
