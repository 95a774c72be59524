package dev.lockstep.colo.machine;

/// A node's mode and how it was chosen.
public record ModeChoice(Mode mode, Source source) {
    /// Where a mode came from.
    public enum Source {
        /// `--mode` was given.
        EXPLICIT,
        /// It is the default, or follows from `--checkpoint-every`. In earlier releases, `--buffers` implied `colo`.
        INFERRED,
        /// No option implies a mode. The node is a primary and adopts the mode of its secondary.
        PEER
    }

    /// Whether a primary with this choice can be paired with a secondary that has `other`.
    ///
    /// Releases without `--mode` allowed `--checkpoint-every` on one node only, so an inferred
    /// `checkpoint` mode is compatible with an inferred `colo` mode.
    public boolean isCompatibleWith(ModeChoice other) {
        if (mode == other.mode || source == Source.PEER) {
            return true;
        }
        return source == Source.INFERRED
                && other.source == Source.INFERRED
                && mode != Mode.SYNC
                && other.mode != Mode.SYNC;
    }
}
