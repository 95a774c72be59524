package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.Sorted;
import java.util.Optional;
import java.util.Set;

/// The request of `cluster shutdown`. While the catalog has it, guests shut down and do not start.
///
/// @param hosts the hosts whose service has not restarted since. The record is deleted once one has restarted, and
///     none of these is online
/// @param force whether the guests are powered off
public record ShutdownRecord(Set<String> hosts, boolean force) {
    public static final String KEY = "shutdown";

    public ShutdownRecord {
        hosts = Sorted.copyOf(hosts);
    }

    /// Returns the catalog's record. An invalid value counts as absent.
    public static Optional<ShutdownRecord> of(Catalog catalog) {
        return catalog.record(KEY, ShutdownRecord.class);
    }
}
