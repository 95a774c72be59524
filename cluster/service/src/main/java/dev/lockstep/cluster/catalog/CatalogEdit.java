package dev.lockstep.cluster.catalog;

import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;

/// Changes to the catalog that are stored together or not at all. Not thread-safe.
public final class CatalogEdit {
    /// The most keys in one edit. By default etcd allows 128 operations in a transaction.
    public static final int KEYS_MAX = 100;

    private final Map<String, Optional<String>> changes = new TreeMap<>();

    /// The changes whose values are records.
    private final Map<String, Record> records = new TreeMap<>();

    /// Writes a key, which is relative to the catalog, such as `guests/vm1`.
    public CatalogEdit put(String key, String value) {
        records.remove(key);
        changes.put(key, Optional.of(value));
        return this;
    }

    /// Writes a record as JSON. Fields of the stored value that its type does not have are preserved.
    public CatalogEdit put(String key, Record value) {
        put(key, RecordJson.text(value));
        records.put(key, value);
        return this;
    }

    public CatalogEdit put(ClusterSettings settings) {
        return put(Catalog.SETTINGS, settings);
    }

    public CatalogEdit put(HostRecord host) {
        return put(Catalog.HOSTS + host.name(), host);
    }

    public CatalogEdit put(VolumeRecord volume) {
        return put(Catalog.VOLUMES + volume.name(), volume);
    }

    /// Deletes a key, which is relative to the catalog.
    public CatalogEdit delete(String key) {
        records.remove(key);
        changes.put(key, Optional.empty());
        return this;
    }

    /// Frees a volume's name, and leaves a tombstone that makes its hosts delete their replicas.
    public CatalogEdit delete(VolumeRecord volume) {
        return delete(Catalog.VOLUMES + volume.name()).putTombstone(volume.withHosts(List.of()));
    }

    /// Deletes a volume together with its settings.
    public CatalogEdit delete(Catalog catalog, VolumeRecord volume) {
        return VolumeSettings.DEFAULT.addTo(delete(volume), catalog, volume);
    }

    /// Writes the tombstone of a deleted volume, or deletes it if no host has a replica left.
    public CatalogEdit putTombstone(VolumeRecord volume) {
        String key = Catalog.TOMBSTONES + volume.id();
        return volume.surplus().isEmpty() ? delete(key) : put(key, volume);
    }

    /// Returns this edit with the fields that a later release has added to the records that it replaces.
    CatalogEdit over(Catalog base) {
        CatalogEdit merged = new CatalogEdit();
        merged.changes.putAll(changes);
        records.forEach((key, value) ->
                base.get(key).ifPresent(stored -> merged.put(key, RecordJson.rewrite(stored, value))));
        return merged;
    }

    /// Returns the new value of each key; empty for a key that is deleted.
    public Map<String, Optional<String>> changes() {
        return Collections.unmodifiableMap(changes);
    }
}
