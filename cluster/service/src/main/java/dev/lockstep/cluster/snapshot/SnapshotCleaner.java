package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.Pin;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// Aborts the snapshots whose commands have ended, and deletes the keys that are no longer needed. Each host
/// does that for its own attempts and pins, and one host for everything else. Thread-safe.
final class SnapshotCleaner implements AutoCloseable {
    /// How long a tombstone stays after no replica has its snapshot, because the hosts do not report at one instant.
    private static final Duration TOMBSTONE_GRACE = Duration.ofSeconds(3);

    private static final Duration TOMBSTONE_INTERVAL = Duration.ofSeconds(2);
    private static final List<String> TOMBSTONES = List.of(SnapshotIndex.DELETED, SnapshotIndex.ABORTED);

    private final SnapshotHost host;
    private final Loop loop = new Loop("snapshot records", this::clean);

    /// Separate, because it waits for other hosts.
    private final Loop tombstoneLoop = new Loop("snapshot tombstones", this::expireTombstones);

    /// The IDs of the attempts and pins that are in force on this host.
    private final Set<String> running = ConcurrentHashMap.newKeySet();

    /// The [Time#nanos] since which no replica has had the snapshot of a tombstone. Used only by its loop.
    private final Map<String, Long> unusedSince = new HashMap<>();

    SnapshotCleaner(SnapshotHost host) {
        this.host = host;
    }

    void start() {
        host.store().onChange(loop::wake);
        loop.start();
        tombstoneLoop.start();
    }

    /// Protects the keys that end in an ID. Call it before they are written.
    void begin(String id) {
        running.add(id);
    }

    /// Ends the protection of an ID. It does not block.
    void end(String id) {
        running.remove(id);
        loop.wake();
    }

    private Duration clean() throws IOException, InterruptedException {
        ClusterView view = host.store().view();
        if (view.isCurrent() && host.isMember(view)) {
            for (CatalogStore.Change change : List.<CatalogStore.Change>of(this::abortAbandoned, this::deleteUnused)) {
                if (!change.decide(view).changes().isEmpty()) {
                    ClusterView _ = host.store().update(change);
                }
            }
        }
        return Loop.UNTIL_WOKEN;
    }

    private boolean hasEnded(ClusterView view, String owner, String key) {
        return owner.equals(host.name())
                ? !running.contains(key.substring(key.lastIndexOf('/') + 1))
                : !view.online().containsKey(owner) && host.isInCharge(view);
    }

    private CatalogEdit abortAbandoned(ClusterView view) {
        CatalogEdit edit = new CatalogEdit();
        view.catalog().entries(SnapshotIndex.PENDING).keySet().stream()
                .filter(key -> hasEnded(
                        view,
                        view.catalog()
                                .record(key, GroupCreation.Pending.class)
                                .map(GroupCreation.Pending::host)
                                .orElse(""),
                        key))
                .limit(CatalogEdit.KEYS_MAX / 2)
                .forEach(key -> edit.delete(key)
                        .put(SnapshotIndex.ABORTED + key.substring(SnapshotIndex.PENDING.length()), "{}"));
        return edit;
    }

    private CatalogEdit deleteUnused(ClusterView view) {
        Stream<String> pins = view.catalog().records(SnapshotIndex.PINS, Pin.class).entrySet().stream()
                .filter(it -> it.getValue().host() != null
                        && hasEnded(view, it.getValue().host(), it.getKey()))
                .map(Map.Entry::getKey);
        // An invalid record may hide a volume.
        boolean complete = host.isInCharge(view) && view.catalog().faults().isEmpty();
        return deletion(complete ? Stream.concat(pins, obsoleteKeys(view)) : pins);
    }

    private static Stream<String> obsoleteKeys(ClusterView view) {
        Catalog catalog = view.catalog();
        SnapshotIndex index = new SnapshotIndex(catalog);
        Map<String, VolumeRecord> volumes = volumesById(catalog);
        Set<String> definitions = index.all().stream()
                .flatMap(it -> Stream.ofNullable(it.guest()))
                .map(it -> SnapshotIndex.DEFINITIONS + it.definition())
                .collect(Collectors.toSet());
        return Stream.of(
                        keys(
                                        catalog,
                                        List.of(
                                                SnapshotIndex.COMPLETE,
                                                SnapshotIndex.DELETED,
                                                SnapshotIndex.ABORTED,
                                                SnapshotLimits.KEYS))
                                .filter(key -> !volumes.containsKey(part(key, 1))),
                        // `cluster recover` can unite several states of a snapshot.
                        keys(catalog, List.of(SnapshotIndex.COMPLETE, SnapshotIndex.PINS))
                                .filter(key -> !index.isComplete(snapshotKey(key))),
                        keys(catalog, List.of(SnapshotIndex.ABORTED)).filter(key -> index.isComplete(snapshotKey(key))),
                        catalog.records(SnapshotIndex.PINS, Pin.class).entrySet().stream()
                                .filter(it -> !it.getValue().holds(view))
                                .map(Map.Entry::getKey),
                        keys(catalog, List.of(SnapshotIndex.DEFINITIONS)).filter(key -> !definitions.contains(key)))
                .flatMap(it -> it);
    }

    private Duration expireTombstones() throws IOException, InterruptedException {
        ClusterView view = host.store().view();
        List<String> keys = keys(view.catalog(), TOMBSTONES).toList();
        Set<String> unused = new HashSet<>();
        if (!keys.isEmpty() && host.isInCharge(view)) {
            Map<String, VolumeRecord> volumes = volumesById(view.catalog());
            Copies copies = host.copies(view, List.of(), view.online()::containsKey);
            for (String key : keys) {
                VolumeRecord volume = volumes.get(part(key, 1));
                if (volume != null && copies.isGone(volume, part(key, 2))) {
                    unused.add(key);
                }
            }
        }
        long now = Time.nanos();
        unusedSince.keySet().retainAll(unused);
        List<String> expired = unused.stream()
                .filter(key -> now - unusedSince.computeIfAbsent(key, _ -> now) >= TOMBSTONE_GRACE.toNanos())
                .toList();
        if (!expired.isEmpty()) {
            ClusterView _ = host.store()
                    .update(latest -> deletion(expired.stream()
                            .filter(key -> latest.catalog()
                                    .get(SnapshotIndex.COMPLETE + snapshotKey(key))
                                    .isEmpty())));
        }
        return TOMBSTONE_INTERVAL;
    }

    private static CatalogEdit deletion(Stream<String> keys) {
        CatalogEdit edit = new CatalogEdit();
        keys.limit(CatalogEdit.KEYS_MAX).forEach(edit::delete);
        return edit;
    }

    private static Map<String, VolumeRecord> volumesById(Catalog catalog) {
        return catalog.volumes().values().stream()
                .collect(Collectors.toMap(VolumeRecord::id, Function.identity(), (one, _) -> one));
    }

    private static Stream<String> keys(Catalog catalog, List<String> prefixes) {
        return prefixes.stream().flatMap(it -> catalog.entries(it).keySet().stream());
    }

    /// Returns the `VOLUME-ID/SNAPSHOT-ID` in a key.
    private static String snapshotKey(String key) {
        return part(key, 1) + "/" + part(key, 2);
    }

    private static String part(String key, int index) {
        String[] parts = key.split("/", -1);
        return index < parts.length ? parts[index] : "";
    }

    @Override
    public void close() {
        loop.stop();
        tombstoneLoop.stop();
    }
}
