package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Sorted;
import dev.lockstep.cluster.guest.domain.DomainXml;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;

/// The tombstone of a deleted guest, which lasts until its hosts have undefined the domain.
///
/// @param volumes the volumes that it wrote to
/// @param hosts the hosts whose libvirt may still have the domain
public record DeletedGuest(String name, String uuid, Set<String> volumes, Set<String> hosts) {
    private static final String PREFIX = "deleted-guests/";

    public DeletedGuest {
        Objects.requireNonNull(name);
        Objects.requireNonNull(uuid);
        volumes = Sorted.copyOf(volumes);
        hosts = Sorted.copyOf(hosts);
    }

    static DeletedGuest of(Guest guest) {
        Set<String> hosts = new HashSet<>(guest.deposed());
        hosts.add(guest.host());
        return new DeletedGuest(
                guest.name(), guest.definition().uuid(), guest.definition().volumes(), hosts);
    }

    /// Returns the deleted guests that a host has yet to undefine.
    public static List<DeletedGuest> on(ClusterView view, String host) {
        return view.catalog().records(PREFIX, DeletedGuest.class).values().stream()
                .filter(it -> it.hosts.contains(host))
                .toList();
    }

    /// Returns the hosts that have yet to undefine a deleted guest.
    public static List<String> pendingHosts(ClusterView view, String uuid) {
        return view.catalog()
                .record(PREFIX + uuid, DeletedGuest.class)
                .map(it -> view.catalog().presentNames(it.hosts::contains))
                .orElse(List.of());
    }

    /// Whether a host's domain with this UUID is still the deleted one.
    public boolean isLeftover(DomainXml domain, List<Guest> guests, String host) {
        return volumes.stream().anyMatch(domain::mentions)
                && guests.stream()
                        .noneMatch(it -> it.definition().uuid().equals(uuid)
                                && (it.host().equals(host) || it.writers().contains(host)));
    }

    /// Adds the tombstone to an edit, with the hosts that remain from an earlier deletion of the same guest.
    void addTo(CatalogEdit edit, ClusterView view) {
        Set<String> all = new HashSet<>(pendingHosts(view, uuid));
        all.addAll(view.catalog().presentNames(hosts::contains));
        store(edit, all);
    }

    public CatalogEdit undefinedOn(ClusterView view, String host) {
        Set<String> left = new HashSet<>(pendingHosts(view, uuid));
        left.remove(host);
        CatalogEdit edit = new CatalogEdit();
        store(edit, left);
        return edit;
    }

    private void store(CatalogEdit edit, Set<String> left) {
        if (left.isEmpty()) {
            edit.delete(PREFIX + uuid);
        } else {
            edit.put(PREFIX + uuid, new DeletedGuest(name, uuid, volumes, left));
        }
    }
}
