package dev.lockstep.block.quorum;

/// What a [QuorumHistory] checks. A failure begins with the name of the violated invariant.
enum Invariant {
    /// A read returns no data older than an acknowledged write, unless a power cut has taken an unflushed one.
    DATA,
    /// The quorum starts, and takes every child back, without `--force` or `--prefer`, unless a move permits that.
    CONSENT,
    /// No request fails while one child is affected and the others reach the threshold, unless a move permits that.
    SERVICE,
    /// Another guest's disk is never written, and no client reads its data.
    FOREIGN,
    /// After the upkeep, a child that is `in-sync` is reachable and has all data, apart from undetected rot.
    TRUTH,
    /// The status never advises overwriting the only good copy of a sector.
    ADVICE,
    /// When the fault has ended, every child returns to `in-sync`.
    RECOVERY,
    /// After that, each block has its checksum in every copy of the table.
    CHECKSUMS,
    /// A server that has been taken over acknowledges no new write.
    FENCING,
    /// A persistent dirty bitmap survives, and marks every sector that has changed since it was added.
    BACKUP,
    /// A clean restart reads a bounded amount of each child, and writes no data.
    COST;

    static final class Violation extends AssertionError {
        private static final long serialVersionUID = 1;

        final Invariant invariant;

        Violation(Invariant invariant, String message) {
            super(invariant + ": " + message);
            this.invariant = invariant;
        }
    }

    @SuppressWarnings("AnnotateFormatMethod") // The annotation is not on the class path.
    void require(boolean holds, String violation, Object... arguments) {
        if (!holds) {
            throw new Violation(this, violation.formatted(arguments));
        }
    }
}
