package dev.lockstep.colo.machine;

import java.time.Duration;
import java.util.Optional;

/// Which checkpoints a side that leads takes without being asked.
///
/// @param every the longest time between two; empty: none because of the time
public record Checkpoints(Optional<Duration> every, OnFullBuffers onFullBuffers) {
    /// None: a VM's state may have to be taken at the same moment.
    public static final Checkpoints WHEN_ASKED = new Checkpoints(Optional.empty(), OnFullBuffers.END);

    /// Checks the time.
    public Checkpoints {
        if (every.isPresent() && !every.get().isPositive()) {
            throw new IllegalArgumentException("--checkpoint-every must be greater than zero");
        }
    }

    /// Whether one is due so long after the last.
    boolean areDue(long nanosSince) {
        return every.isPresent() && nanosSince >= every.get().toNanos();
    }
}
