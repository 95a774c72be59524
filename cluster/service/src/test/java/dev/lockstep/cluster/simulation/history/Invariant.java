package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.simulation.Simulator;

/// What every history must satisfy.
enum Invariant {
    /// A volume, a snapshot or a backup reads as it was written, unless the operator was warned.
    DATA,
    /// Nothing is deleted that is still needed.
    KEPT,
    /// No move of a replica, to a drive or to a host, lowers the number of current copies.
    COPIES,
    /// Nothing that was deleted returns.
    GONE,
    /// A guest or a mounted volume has one writer.
    WRITER,
    /// A command that succeeds has its effect.
    EFFECT,
    /// A command succeeds directly after the loss of a host, if the others suffice.
    AVAILABLE,
    /// The cluster does not repeat work that keeps failing.
    PROGRESS,
    /// Once the faults have ended and the data fits, every volume becomes healthy and every requested move ends,
    /// without an operator. A host that stays down delays only what needs that host.
    COMPLETION,
    /// The cluster completes or undoes a command that a crash has interrupted.
    RECOVERY,
    /// A status that needs no attention is true.
    TRUTH,
    /// Following the status's advice leads to a status that needs no attention.
    ADVICE;

    /// Fails the history unless a condition holds.
    @SuppressWarnings("AnnotateFormatMethod") // The annotation's library is not a dependency.
    void require(boolean condition, String format, Object... arguments) {
        if (!condition) {
            Simulator.current().fail(new AssertionError(this + ": " + format.formatted(arguments)));
        }
    }
}
