package dev.lockstep.colo.machine;

import java.util.Locale;
import java.util.Set;

/// The replication state of a node. `colo status --json` shows the names in lower case.
public enum State {
    /// The node has no session: it waits for its first one, or the last one has ended cleanly.
    WAITING("is waiting for its peer"),
    /// A resync is in progress, and the secondary's disk is inconsistent.
    SYNCING("is resynchronising the secondary from the primary"),
    /// Both disks hold every acknowledged write.
    RUNNING("holds every acknowledged write, as its peer does"),
    /// The peer is lost. A primary continues alone or holds its guest's writes; a secondary keeps its copy.
    DEGRADED("has lost its peer"),
    /// The node has been promoted, and its buffers are being committed to the disk.
    FAILING_OVER("is serving as the primary while its buffers are committed to its disk"),
    /// The node is an outdated secondary.
    STALE("is outdated and needs a resync"),
    /// The node is a secondary whose resync was interrupted.
    INCONSISTENT("has an inconsistent disk, because a resync was interrupted"),
    /// The state file is unusable, so the node does not serve its disk.
    FAILED("cannot use its state file, and does not serve");

    private final String sentence;

    State(String sentence) {
        this.sentence = sentence;
    }

    /// Returns what a node in this state does, as the predicate of a sentence.
    public String sentence() {
        return sentence;
    }

    /// Returns the name used in `colo status --json`.
    public String label() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    /// Whether a node may go from this state to `next`.
    public boolean mayBecome(State next) {
        return next == FAILED || successors().contains(next);
    }

    private Set<State> successors() {
        return switch (this) {
            case WAITING -> Set.of(SYNCING, RUNNING, STALE, DEGRADED, FAILING_OVER);
            case SYNCING -> Set.of(RUNNING, DEGRADED, INCONSISTENT);
            case RUNNING -> Set.of(DEGRADED, WAITING);
            case DEGRADED -> Set.of(SYNCING, RUNNING, STALE, FAILING_OVER, WAITING);
            case FAILING_OVER -> Set.of(DEGRADED);
            case STALE -> Set.of(SYNCING, RUNNING, FAILING_OVER, DEGRADED);
            case INCONSISTENT -> Set.of(SYNCING, RUNNING, DEGRADED, FAILING_OVER);
            case FAILED -> Set.of();
        };
    }
}
