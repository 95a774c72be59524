package dev.lockstep.cluster.catalog;

import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;

/// Changes to the catalog that are stored together or not at all. Not thread-safe.
///
/// @hidden
public final class CatalogEdit {
    /// The most keys in one edit. By default etcd allows 128 operations in a transaction.
    public static final int KEYS_MAX = 100;

    private final Map<String, Optional<String>> changes = new TreeMap<>();

    /// Writes a key, which is relative to the catalog, such as `guests/vm1`.
    public CatalogEdit put(String key, String value) {
        changes.put(key, Optional.of(value));
        return this;
    }

    public CatalogEdit put(ClusterSettings settings) {
        return put(Catalog.SETTINGS, RecordJson.text(settings));
    }

    public CatalogEdit put(HostRecord host) {
        return put(Catalog.HOSTS + host.name(), RecordJson.text(host));
    }

    public CatalogEdit put(VolumeRecord volume) {
        return put(Catalog.VOLUMES + volume.name(), RecordJson.text(volume));
    }

    /// Deletes a key, which is relative to the catalog.
    public CatalogEdit delete(String key) {
        changes.put(key, Optional.empty());
        return this;
    }

    /// Frees a volume's name, and leaves a tombstone that makes its hosts delete their replicas.
    public CatalogEdit delete(VolumeRecord volume) {
        return delete(Catalog.VOLUMES + volume.name()).putTombstone(volume.withHosts(List.of()));
    }

    /// Writes the tombstone of a deleted volume, or deletes it if no host has a replica left.
    public CatalogEdit putTombstone(VolumeRecord volume) {
        String key = Catalog.TOMBSTONES + volume.id();
        return volume.surplus().isEmpty() ? delete(key) : put(key, RecordJson.text(volume));
    }

    /// Returns the new value of each key; empty for a key that is deleted.
    public Map<String, Optional<String>> changes() {
        return Collections.unmodifiableMap(changes);
    }
}
