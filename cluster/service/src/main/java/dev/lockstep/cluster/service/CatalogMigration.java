package dev.lockstep.cluster.service;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.LocalState;
import dev.lockstep.cluster.schedule.ScheduleIndex;

/// Completes the records that releases up to 0.2.0-beta4 have stored.
///
/// It ignores the catalog's format, because 0.2.0-beta8 raises that and leaves the records as they are.
final class CatalogMigration {
    /// Leaves room in the transaction for a guest's keys and for the host's registration.
    private static final int KEYS_MAX = CatalogEdit.KEYS_MAX - 10;

    private CatalogMigration() {}

    /// Returns as many changes as fit into a transaction; none if every record is complete.
    static CatalogEdit edit(ClusterView view) {
        Catalog catalog = view.catalog();
        CatalogEdit edit = new CatalogEdit();
        for (GuestCatalog.Entry entry :
                catalog.records(GuestCatalog.GUESTS, GuestCatalog.Entry.class).values()) {
            if (edit.changes().size() >= KEYS_MAX) {
                break;
            }
            Guest guest = entry.guest();
            if (LocalState.find(view, guest.name()).isEmpty()) {
                // Those releases define the domain at each start, so that libvirt has it unless the start is pending.
                boolean applied = guest.phase() != Guest.Phase.STARTING;
                GuestCatalog.put(edit, view, guest.name(), LocalState.migrated(guest.host(), applied));
            }
            ScheduleIndex.bindStored(catalog, guest.definition(), edit);
        }
        return edit;
    }
}
