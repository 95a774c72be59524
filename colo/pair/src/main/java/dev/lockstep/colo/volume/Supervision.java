package dev.lockstep.colo.volume;

import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import org.jspecify.annotations.Nullable;

/// Whether a volume is [supervised][Volume#setSupervised], and has lost writes of its guest. Thread-safe.
final class Supervision {
    private volatile boolean active;
    private volatile boolean lostWrites;
    private volatile @Nullable Nonce requiredGeneration;

    boolean isActive() {
        return active;
    }

    /// Begins or ends the supervision. Its end forgets a recorded loss.
    void setActive(boolean next) {
        active = next;
        if (!next) {
            lostWrites = false;
        }
    }

    /// Records a loss of acknowledged writes, if the volume is supervised.
    void recordLoss() {
        lostWrites = active;
    }

    /// Implements [ServedVolume#requireGeneration].
    void requireGeneration(@Nullable Nonce generation) {
        requiredGeneration = generation;
    }

    /// @param history the primary's; null before the first route
    boolean hasLostWrites(@Nullable Identity history) {
        Nonce required = requiredGeneration;
        return active && (lostWrites || (required != null && history != null && history.mayLackWritesOf(required)));
    }
}
