package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.Catalog;
import java.util.List;
import java.util.Optional;

/// Lets the simulation read the guests' records.
public final class GuestRecords {
    private GuestRecords() {}

    /// Whether a guest's record confirms that its volumes reject the writes of a host.
    public static boolean excludes(Catalog catalog, String guest, String host) {
        return find(catalog, guest)
                .filter(it -> it.isFenced()
                        && !it.writers().isEmpty()
                        && !it.writers().contains(host))
                .isPresent();
    }

    /// Returns the source and the destination of a guest's migration; none if it is not migrating.
    public static List<String> migration(Catalog catalog, String guest) {
        return find(catalog, guest)
                .filter(it -> it.phase() == Guest.Phase.MIGRATING)
                .map(it -> List.of(it.host(), it.destination()))
                .orElse(List.of());
    }

    private static Optional<Guest> find(Catalog catalog, String guest) {
        return catalog.record(GuestCatalog.GUESTS + guest, GuestCatalog.Entry.class)
                .map(GuestCatalog.Entry::guest);
    }
}
