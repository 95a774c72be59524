package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// What the operator and the guests may expect of each volume and snapshot. It follows the catalog over a connection of
/// its own, and fails the history when something disappears without a command, or returns.
final class Ledger {
    /// How long after a failed command its deletion may still take effect.
    private static final Duration LATE_DELETION = Duration.ofSeconds(90);

    /// Allows for the time that a change of the catalog takes to arrive here.
    private static final long LATENCY_NANOS = Duration.ofMillis(50).toNanos();

    /// A volume or a snapshot.
    static final class Entry {
        final String name;
        final Contents contents;

        /// Whether it must stay until a command deletes it.
        private boolean valued;

        private boolean deleted;
        private Deadline doomed = Deadline.after(Duration.ZERO);

        private Entry(String name, Contents contents) {
            this.name = name;
            this.contents = contents;
        }

        private void observe(boolean present, boolean excused) {
            Invariant.GONE.require(!present || !deleted, "%s was deleted, and has returned", name);
            Invariant.KEPT.require(
                    present || deleted || !valued || excused || !doomed.hasPassed(), "%s has disappeared", name);
            deleted |= !present && valued;
        }

        /// Returns the values that it may have now.
        List<Set<Long>> values() {
            return contents.between(Time.nanos(), Time.nanos());
        }
    }

    private final CatalogStore store;

    /// By ID.
    private final Map<String, Entry> volumes = new TreeMap<>();

    /// By `VOLUME-ID/ID`.
    private final Map<String, Entry> snapshots = new TreeMap<>();

    private final Set<String> automatic = new HashSet<>();
    private final Map<String, Long> pendingSince = new HashMap<>();
    private final Map<String, List<Set<Long>>> expected = new HashMap<>();
    private boolean etcdWasLost;

    /// The IDs of the volumes of which a replica has been corrupted.
    final Set<String> corrupted = new HashSet<>();

    Ledger(Site site) {
        store = new CatalogStore(site.etcd().client("operator"), "operator");
        store.onChange(() -> observe(store.view()));
    }

    /// Returns the last view that has arrived.
    ClusterView view() {
        return store.view();
    }

    Catalog catalog() {
        return view().catalog();
    }

    /// Returns a view with everything that etcd has stored.
    ClusterView refresh() throws IOException, InterruptedException {
        ClusterView view = store.refresh();
        if (!view.isCurrent()) {
            throw new IOException("etcd has lost data");
        }
        return view;
    }

    void onChange(Runnable listener) {
        store.onChange(listener);
    }

    /// Records what the next volume with a name, or each read-only one with a digest, will hold.
    void expect(String name, List<Set<Long>> values) {
        expected.put(name, values);
    }

    void recordLossOfEtcd() {
        etcdWasLost = true;
    }

    boolean wasEtcdLost() {
        return etcdWasLost;
    }

    private void observe(ClusterView view) {
        if (!view.isCurrent()) {
            return;
        }
        Map<String, VolumeRecord> present = new HashMap<>();
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            present.put(volume.id(), volume);
            Entry entry = volumes.computeIfAbsent(
                    volume.id(),
                    _ -> new Entry(
                            volume.name(),
                            new Contents(expected.getOrDefault(
                                    Objects.requireNonNullElse(volume.sha256(), volume.name()), Contents.zeroes()))));
            entry.valued |= volume.origin() == null;
        }
        volumes.forEach((id, entry) -> entry.observe(present.containsKey(id), false));
        view.catalog()
                .entries("pending-snapshots/")
                .keySet()
                .forEach(key -> pendingSince.putIfAbsent(key.substring(key.indexOf('/') + 1), Time.nanos()));
        Set<String> keys = new HashSet<>();
        for (Snapshot snapshot : new SnapshotIndex(view.catalog()).all()) {
            keys.add(key(snapshot));
            snapshots.computeIfAbsent(key(snapshot), _ -> describe(snapshot));
        }
        snapshots.forEach((key, entry) -> entry.observe(
                keys.contains(key),
                automatic.contains(key) || !present.containsKey(key.substring(0, key.indexOf('/')))));
    }

    private Entry describe(Snapshot snapshot) {
        boolean recovered = snapshot.name().startsWith("recovered-");
        Invariant.GONE.require(
                !recovered || etcdWasLost, "the abandoned snapshot %s has returned", snapshot.fullName());
        long takenNanos = Duration.between(Simulator.EPOCH, snapshot.time()).toNanos();
        long from = recovered
                ? 0
                : Math.min(takenNanos, pendingSince.getOrDefault(key(snapshot), takenNanos)) - LATENCY_NANOS;
        Contents source = Objects.requireNonNull(volumes.get(snapshot.volumeId())).contents;
        Entry entry = new Entry(snapshot.fullName(), new Contents(source.between(from, Time.nanos())));
        entry.valued = true;
        if (snapshot.owner() != Snapshot.Owner.USER) {
            automatic.add(key(snapshot));
        }
        return entry;
    }

    private static String key(Snapshot snapshot) {
        return snapshot.volumeId() + "/" + snapshot.id();
    }

    /// Returns the complete volumes that hold blocks, rather than a guest's firmware state.
    List<VolumeRecord> dataVolumes() {
        return catalog().volumes().values().stream()
                .filter(it -> it.origin() == null && holdsBlocks(it.name()))
                .toList();
    }

    static boolean holdsBlocks(String volume) {
        return !volume.contains("-tpm") && !volume.contains("-nvram");
    }

    List<Snapshot> snapshots() {
        return new SnapshotIndex(catalog()).all();
    }

    Entry of(VolumeRecord volume) throws IOException {
        return known(volumes.get(volume.id()));
    }

    Entry of(Snapshot snapshot) throws IOException {
        return known(snapshots.get(key(snapshot)));
    }

    Entry volumeOf(Snapshot snapshot) throws IOException {
        return known(volumes.get(snapshot.volumeId()));
    }

    /// Returns the snapshot from which a backup's disk was copied, which may have been deleted since.
    Optional<Entry> source(String volume, @Nullable String snapshotId) {
        return snapshots.entrySet().stream()
                .filter(it -> it.getKey().endsWith("/" + snapshotId)
                        && it.getValue().name.startsWith(volume + "@"))
                .map(Map.Entry::getValue)
                .findFirst();
    }

    private static Entry known(@Nullable Entry entry) throws IOException {
        if (entry == null) {
            throw new IOException("the operator has not seen it");
        }
        return entry;
    }

    /// Runs a command that deletes something, and checks that it is gone if that succeeds.
    void delete(List<Entry> doomed, Task.Action command) throws IOException, InterruptedException {
        doomed.forEach(it -> it.doomed = Deadline.after(Time.UNLIMITED));
        try {
            command.run();
        } finally {
            doomed.forEach(it -> it.doomed = Deadline.after(LATE_DELETION));
        }
        ClusterView _ = refresh();
        doomed.forEach(it -> Invariant.EFFECT.require(it.deleted, "%s still exists after its deletion", it.name));
    }

    /// Runs a command that replaces the contents of volumes.
    static void replace(Map<Entry, List<Set<Long>>> values, Task.Action command)
            throws IOException, InterruptedException {
        List<Contents.Write> writes = new ArrayList<>();
        values.forEach((entry, next) -> writes.addAll(entry.contents.replace(next)));
        boolean succeeded = false;
        try {
            command.run();
            succeeded = true;
        } finally {
            for (Contents.Write write : writes) {
                write.end(succeeded);
            }
        }
    }

    /// Whether a command may be deleting a volume.
    boolean isDoomed(VolumeRecord volume) {
        return Stream.ofNullable(volumes.get(volume.id())).anyMatch(it -> !it.doomed.hasPassed());
    }

    /// Whether a snapshot is the operator's, and no command may be deleting it.
    boolean isNeeded(Snapshot snapshot) {
        return !automatic.contains(key(snapshot))
                && Stream.ofNullable(snapshots.get(key(snapshot))).anyMatch(it -> it.doomed.hasPassed());
    }
}
