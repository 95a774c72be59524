package dev.lockstep.colo.machine;

import java.time.Duration;
import java.util.Optional;

/// When a primary takes checkpoints automatically.
///
/// @param every the longest time between two checkpoints; empty for no limit
public record Checkpoints(Optional<Duration> every, OnFullBuffers onFullBuffers) {
    /// No automatic checkpoints, because a VM's state may have to be captured together with each.
    public static final Checkpoints WHEN_ASKED = new Checkpoints(Optional.empty(), OnFullBuffers.END);

    /// Checks that the interval is positive.
    public Checkpoints {
        if (every.isPresent() && !every.get().isPositive()) {
            throw new IllegalArgumentException("--checkpoint-every must be greater than zero");
        }
    }

    /// Whether a checkpoint is due this long after the last one.
    public boolean areDue(long nanosSince) {
        return every.isPresent() && nanosSince >= every.get().toNanos();
    }
}
