package dev.lockstep.colo.machine;

/// An earlier state of a member's disk in its journal.
public record Boundary(Nonce id, Kind kind) {
    /// What a boundary can be used for.
    public enum Kind {
        /// A durable copy of a snapshot.
        SNAPSHOT,
        /// A snapshot that the journal can no longer reproduce. It is copied again.
        DAMAGED,
        /// An anchor, or a boundary that has not been committed and may have been cut too late.
        HIDDEN
    }
}
