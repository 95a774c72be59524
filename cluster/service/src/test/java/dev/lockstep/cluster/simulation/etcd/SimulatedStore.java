package dev.lockstep.cluster.simulation.etcd;

import dev.lockstep.cluster.training.EtcdStore;
import dev.lockstep.colo.arbiter.Etcd;
import java.util.Collections;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.function.Consumer;

/// An [EtcdStore] that a test can inspect, fill up and restore from a snapshot.
public final class SimulatedStore extends EtcdStore {
    /// The content of a store, as `etcdctl snapshot save` keeps it.
    public static final class Snapshot {
        public static final Snapshot EMPTY = new Snapshot(new SimulatedStore(_ -> {}));

        private final SortedMap<String, Value> values;
        private final SortedMap<Long, Long> leases;
        private final long revision;

        private Snapshot(SimulatedStore store) {
            values = new TreeMap<>(store.values);
            leases = new TreeMap<>(store.leases);
            revision = store.revision;
        }
    }

    SimulatedStore(Consumer<Change> listener) {
        super(listener);
    }

    /// Returns the time to live of each lease, in seconds.
    public SortedMap<Long, Long> leases() {
        return Collections.unmodifiableSortedMap(leases);
    }

    /// Returns the keys with a prefix.
    public Etcd.Listing list(String prefix) {
        SortedMap<String, Etcd.Entry> entries = new TreeMap<>();
        values.subMap(prefix, prefix + Character.MAX_VALUE).forEach((key, value) -> entries.put(key, value.entry()));
        return new Etcd.Listing(revision, entries);
    }

    public boolean isFull() {
        return full;
    }

    public void setFull(boolean alarm) {
        full = alarm;
    }

    public Snapshot snapshot() {
        return new Snapshot(this);
    }

    /// Returns to a snapshot's content and revision. The listener is not called, and no lease ID is used again.
    public void restore(Snapshot snapshot) {
        values.clear();
        values.putAll(snapshot.values);
        leases.clear();
        leases.putAll(snapshot.leases);
        revision = snapshot.revision;
        full = false;
    }
}
