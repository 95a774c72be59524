package dev.lockstep.cluster.snapshot.record;

import dev.lockstep.cluster.catalog.ClusterView;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Keeps a snapshot and its volume from being deleted. A pin lapses with its volume or its host, so an
/// interrupted operation leaves none behind.
///
/// @param holder what uses the snapshot, for messages: `the clone vm2`
/// @param volumeId the volume with which it lapses, such as a clone; null if there is none
/// @param host the host with whose lease or service it lapses; null if there is none
/// @param weak whether it defers only the deletions that the cluster makes by itself
public record Pin(
        String holder, @Nullable String volumeId, @Nullable String host, boolean weak) {
    /// The pin of `snapshot pin`, which never lapses.
    public static final Pin OPERATOR = new Pin("the operator", null, null);

    public static final String OPERATOR_ID = "operator";

    public Pin {
        Objects.requireNonNull(holder);
    }

    public Pin(String holder, @Nullable String volumeId, @Nullable String host) {
        this(holder, volumeId, host, false);
    }

    public boolean holds(ClusterView view) {
        return (host == null || view.isOnline(host))
                && (volumeId == null
                        || view.catalog().volumes().values().stream()
                                .anyMatch(it -> it.id().equals(volumeId)));
    }
}
