package dev.lockstep.cluster.volume.planning;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.runtime.Backoff;
import dev.lockstep.runtime.Deadline;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;

/// Remembers the hosts whose replicas or drives have failed, so that replicas do not keep moving to them.
/// Each further failure doubles the time for which a host is avoided. Not thread-safe.
final class FailingHosts {
    private static final Duration AVOIDED_MIN = Duration.ofMinutes(10);
    private static final Duration AVOIDED_MAX = Duration.ofDays(30);

    private final Map<String, Backoff> backoffs = new HashMap<>();
    private final Map<String, Deadline> avoided = new HashMap<>();

    void observe(ClusterView view) {
        avoided.values().removeIf(Deadline::hasPassed);
        view.online().forEach((host, presence) -> {
            if (!presence.failedVolumes().isEmpty()
                    || !RepairRecord.failingDrives(view.catalog(), host).isEmpty()) {
                add(host);
            }
        });
    }

    /// Records a failure, unless the host is being avoided.
    void add(String host) {
        avoided.computeIfAbsent(
                host,
                _ -> Deadline.after(backoffs.computeIfAbsent(host, _ -> new Backoff(AVOIDED_MIN, AVOIDED_MAX))
                        .next()));
    }

    Set<String> avoided() {
        return avoided.keySet();
    }
}
