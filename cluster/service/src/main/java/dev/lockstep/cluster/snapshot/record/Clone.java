package dev.lockstep.cluster.snapshot.record;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Sorted;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.io.IOException;
import java.util.HashSet;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;

/// The record of a volume that still depends on the snapshot from which it was created, and pins it.
///
/// @param id the volume's ID
/// @param filling the hosts whose replicas may not have copied the whole snapshot. A replica that is created
///     later receives a full resync instead
public record Clone(String name, String id, Snapshot source, Set<String> filling) {
    private static final String CLONES = "clones/";

    public Clone {
        Objects.requireNonNull(name);
        Objects.requireNonNull(id);
        Objects.requireNonNull(source);
        filling = Sorted.copyOf(filling);
    }

    /// Returns the record of a volume; empty if the volume is independent.
    public static Optional<Clone> of(Catalog catalog, VolumeRecord volume) {
        return catalog.record(CLONES + volume.id(), Clone.class);
    }

    /// Adds the record and the pin to the edit that creates a volume.
    ///
    /// @throws IOException if the snapshot has been deleted
    public static CatalogEdit begin(ClusterView view, VolumeRecord volume, Snapshot source, CatalogEdit edit)
            throws IOException {
        return new SnapshotIndex(view.catalog())
                .pin(edit, source, volume.id(), new Pin("the clone " + volume.name(), volume.id(), null))
                .put(CLONES + volume.id(), new Clone(volume.name(), volume.id(), source, Set.copyOf(volume.hosts())));
    }

    /// Returns the edit which records that a host no longer needs the snapshot.
    public CatalogEdit filledOn(String host) {
        Set<String> left = new HashSet<>(filling);
        return left.remove(host)
                ? new CatalogEdit().put(CLONES + id, new Clone(name, id, source, left))
                : new CatalogEdit();
    }

    /// Returns the edit that removes the records and pins of clones which are independent or deleted.
    public static CatalogEdit release(ClusterView view) {
        CatalogEdit edit = new CatalogEdit();
        view.catalog().records(CLONES, Clone.class).values().stream()
                .filter(it -> !it.needsSource(view))
                .limit(CatalogEdit.KEYS_MAX / 2)
                .forEach(it -> edit.delete(CLONES + it.id).delete(SnapshotIndex.pinKey(it.source, it.id)));
        return edit;
    }

    /// A replica that the volume has given up does not count. If it returns, it fails and is rebuilt.
    private boolean needsSource(ClusterView view) {
        VolumeRecord volume = view.catalog().volumes().get(name);
        return volume != null
                && volume.id().equals(id)
                && filling.stream()
                        .anyMatch(host -> volume.hosts().contains(host)
                                || view.membership(volume)
                                        .map(it -> it.member(host).isPresent())
                                        .orElse(true));
    }
}
