package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.cluster.ClusterStatus;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// Determines which cluster has written each backup of some repositories. Immutable.
///
/// A backup of 0.2.0-beta4 names no cluster, but a later one of its volume may, or the volume may still exist.
public final class Origins {
    /// The origin of a backup that cannot be attributed to a cluster.
    public static final String UNKNOWN = "unknown";

    private final Map<String, String> byHistory = new HashMap<>();

    /// @param local the cluster of this host; null if it is not known
    public Origins(List<Manifest> manifests, @Nullable ClusterStatus local) {
        manifests.stream()
                .flatMap(Manifest::allDisks)
                .forEach(it -> Optional.ofNullable(it.cluster()).ifPresent(id -> byHistory.put(it.history(), id)));
        if (local != null) {
            local.volumes().forEach(it -> byHistory.put(it.id(), local.id()));
        }
    }

    /// Returns the ID of a backup's cluster, or [#UNKNOWN].
    public String of(Manifest.Backup backup) {
        return backup.disks().stream()
                .map(it -> byHistory.get(it.history()))
                .filter(Objects::nonNull)
                .findFirst()
                .orElse(UNKNOWN);
    }
}
