package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.time.Duration;

/// Decides when a host replaces its failed replica with an empty one.
public final class RebuildRules {
    /// How long a replica fails before its first rebuild, unless `replace-after` is shorter.
    private static final long DELAY_SECONDS = 10;

    /// Each rebuild quadruples the delay, this many times, so that a bad disk is not filled again and again.
    private static final int BACKOFFS_MAX = 7;

    private RebuildRules() {}

    /// Whether the view calls for a rebuild on the replica's own host, unless another host has a better place for it.
    ///
    /// @param failing how long the replica has not been working
    /// @param rebuilds how often the host's service has rebuilt it
    public static boolean isDue(ClusterView view, String self, VolumeRecord volume, Duration failing, int rebuilds) {
        if (!view.isCurrent() || volume.origin() != null || !volume.hosts().contains(self)) {
            return false;
        }
        return failing.toSeconds() >= delaySeconds(view, rebuilds)
                && view.membership(volume)
                        .filter(it -> !it.inSync().contains(self))
                        .isPresent();
    }

    /// Returns the pause between a failure and the next copy, after a number of earlier attempts.
    public static long delaySeconds(ClusterView view, int attempts) {
        return Math.min(DELAY_SECONDS, view.catalog().settings().replaceAfterSeconds())
                << (2 * Math.min(attempts, BACKOFFS_MAX));
    }
}
