package dev.lockstep.cluster.catalog;

import java.util.Comparator;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// What a host knows of the cluster at one time. Immutable.
///
/// @param catalog the newest catalog that the host has seen, which etcd may have lost
/// @param online the hosts that hold a lease
/// @param membershipRecords the text of the membership records, by ID
/// @param fault why the view may be out of date, so that nothing may be changed; null if it is current
///
/// @hidden
public record ClusterView(
        Catalog catalog,
        Map<String, Presence> online,
        Map<String, String> membershipRecords,
        @Nullable String fault) {
    /// Whether etcd is available and has the newest catalog.
    public boolean isCurrent() {
        return fault == null;
    }

    /// Returns the host that plans: the first by name of those that hold a lease.
    public Optional<String> planner() {
        return online.keySet().stream().min(Comparator.naturalOrder());
    }
}
