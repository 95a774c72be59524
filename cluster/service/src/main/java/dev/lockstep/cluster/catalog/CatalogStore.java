package dev.lockstep.cluster.catalog;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.Etcd;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.arbiter.EtcdMirror;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import dev.lockstep.scrub.ScrubRecord;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import java.util.function.Predicate;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Follows the cluster's keys in etcd, and changes the catalog. Thread-safe.
///
/// The view never goes back to an older catalog. If etcd has lost data, the view keeps the newer catalog and has a
/// fault, and all changes are rejected until [#restore] is called.
public final class CatalogStore implements AutoCloseable {
    /// Decides on a change. It may be called several times, each time with a newer view, and must not block.
    @FunctionalInterface
    public interface Change {
        /// Returns the edit, which may be empty.
        ///
        /// @throws IOException to reject the change
        CatalogEdit decide(ClusterView view) throws IOException;
    }

    /// A restored catalog skips this many versions, so that it supersedes that of a host which was not asked.
    private static final long RESTORE_VERSIONS = 1_000_000;

    /// By default etcd rejects a request of more than 1.5 MiB, and a guest's definition can be large.
    private static final int RESTORE_CHARS_MAX = 256 << 10;

    static final String ROOT = "lockstep/";
    private static final String CATALOG = ROOT + "cluster/catalog/";
    public static final String ONLINE = ROOT + "cluster/online/";

    /// The last head that each host has written, which shows the outcome of a transaction whose reply was lost.
    private static final String RECEIPTS = ROOT + "cluster/receipts/";

    private static final Pattern MEMBERSHIP = Pattern.compile(ROOT + "([^/]+)/members");
    private static final Pattern SCRUB = Pattern.compile(ROOT + "([^/]+)/scrub");
    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(3);
    private static final Duration WATCH_TIMEOUT = Duration.ofSeconds(10);
    private static final Duration UPDATE_TIMEOUT = Duration.ofSeconds(30);
    private static final Advice START_ETCD = Advice.to(Action.START_ETCD);
    private static final Note CONNECTING = START_ETCD.note("etcd has not responded yet");

    private final EtcdClient etcd;
    private final String host;
    private final EtcdClient.Mirror mirror;
    private final ViewListeners listeners = new ViewListeners();
    private final List<Runnable> immediateListeners = new CopyOnWriteArrayList<>();

    /// Admits one transaction at a time, because a host has one receipt.
    private final Semaphore writing = new Semaphore(1, true);

    private final Object lock = new Object();
    private final Notifier changed = new Notifier();
    private volatile ClusterView view;
    private volatile Task.Action precondition = () -> {};

    /// The catalog as etcd has it.
    private volatile Catalog stored = Catalog.EMPTY;

    /// Why etcd cannot be reached; null if it can.
    private volatile @Nullable Note outage = CONNECTING;

    /// Returns a client of a real etcd, with the time-out that suits a store.
    public static EtcdClient connect(ArbiterOptions options) throws IOException {
        return Etcd.open(options, REQUEST_TIMEOUT);
    }

    /// Starts to follow etcd, without waiting for it. The store closes the client.
    public CatalogStore(EtcdClient etcd, String host) {
        this.host = host;
        this.etcd = etcd;
        view = new ClusterView(Catalog.EMPTY, Map.of(), Map.of(), Map.of(), CONNECTING);
        mirror = etcd.follow(ROOT, new Follower());
    }

    private final class Follower implements EtcdMirror.Listener {
        private final Map<String, Presence> online = new HashMap<>();
        private final Map<String, Membership> memberships = new TreeMap<>();
        private final Map<String, ScrubRecord> scrubs = new TreeMap<>();

        @Override
        public void changed(Map<String, Optional<Etcd.Entry>> changes) {
            CatalogEdit edit = new CatalogEdit();
            changes.forEach((key, entry) -> apply(key, entry.map(Etcd.Entry::value), edit));
            boolean urgent = outage != null
                    || changes.keySet().stream().anyMatch(key -> key.startsWith(CATALOG) || key.startsWith(ONLINE));
            publish(stored.with(edit), null);
            if (urgent) {
                listeners.report();
            } else {
                listeners.reportSoon(memberships.size());
            }
        }

        private void apply(String key, Optional<String> value, CatalogEdit edit) {
            Matcher membership = MEMBERSHIP.matcher(key);
            Matcher scrub = SCRUB.matcher(key);
            if (key.startsWith(CATALOG)) {
                String name = key.substring(CATALOG.length());
                value.ifPresentOrElse(text -> edit.put(name, text), () -> edit.delete(name));
            } else if (key.startsWith(ONLINE)) {
                set(online, key.substring(ONLINE.length()), value.map(CatalogStore::presence));
            } else if (scrub.matches()) {
                // An invalid record counts as absent, and the next scrub replaces it.
                set(scrubs, scrub.group(1), value.flatMap(it -> RecordJson.tryParse(it, ScrubRecord.class)));
            } else if (membership.matches()) {
                set(memberships, membership.group(1), value.flatMap(CatalogStore::membership));
            }
        }

        private static <V> void set(Map<String, V> values, String key, Optional<V> value) {
            values.compute(key, (_, _) -> value.orElse(null));
        }

        @Override
        public void unavailable(String reason) {
            Note next = describeOutage(reason);
            if (!next.equals(outage)) {
                publish(stored, next);
                listeners.report();
            }
        }

        private void publish(Catalog nextStored, @Nullable Note nextOutage) {
            Map<String, Presence> leases = Sorted.copyOf(online);
            // The copy keeps the order. It is hashed, because most listeners look up every volume.
            Map<String, Membership> records = Collections.unmodifiableMap(new LinkedHashMap<>(memberships));
            Map<String, ScrubRecord> results = Sorted.copyOf(scrubs);
            changeView(() -> {
                stored = nextStored;
                outage = nextOutage;
                Catalog known = view.catalog();
                Catalog catalog = nextOutage == null
                                && nextStored.follows(known)
                                && nextStored.formatFault().isEmpty()
                        ? nextStored
                        : known;
                view = new ClusterView(catalog, leases, records, results, fault(catalog, leases));
            });
        }
    }

    /// Takes the catalog that the host has saved, unless the view has a later one.
    ///
    /// @throws IOException if its format is newer than this release
    public void remember(Catalog saved) throws IOException {
        saved.requireFormat();
        if (saved.version() > 0) {
            changeView(() -> {
                ClusterView last = view;
                if (!last.catalog().follows(saved)) {
                    view = new ClusterView(
                            saved, last.online(), last.memberships(), last.scrubs(), fault(saved, last.online()));
                }
            });
            listeners.report();
        }
    }

    private void changeView(Runnable change) {
        synchronized (lock) {
            change.run();
        }
        changed.signal();
        immediateListeners.forEach(Runnable::run);
    }

    private @Nullable Note fault(Catalog catalog, Map<String, Presence> online) {
        if (outage != null) {
            return outage;
        }
        if (!supportsFormat()) {
            return upgrade(stored.formatFault().orElseThrow());
        }
        if (!stored.mayPrecede(catalog)) {
            return Note.ofText("etcd holds another cluster (%s) than this host belongs to (%s); check its address"
                    .formatted(stored.clusterId(), catalog.clusterId()));
        }
        if (!stored.follows(catalog) || online.values().stream().anyMatch(it -> it.newerCatalog() > stored.version())) {
            Advice recover = Advice.to(Action.RECOVER_CLUSTER);
            return Note.of("etcd has lost data (its catalog of version %d lacks changes that a host has seen)"
                            .formatted(stored.version()))
                    .withRemedy("run " + recover.command(), List.of(recover));
        }
        Advice init = Advice.to(Action.INIT_CLUSTER);
        return stored.version() == 0
                ? init.note("etcd holds no cluster; run " + init.command())
                : HostVersion.findOutdated(online, host).orElse(null);
    }

    private Note upgrade(String formatFault) {
        return Advice.to(Action.UPGRADE_HOST).onHost(host).note(formatFault);
    }

    private static Note describeOutage(String reason) {
        return START_ETCD.note(
                "etcd is unavailable (%s); check that a majority of its members is running".formatted(reason));
    }

    private static Optional<Membership> membership(String text) {
        try {
            return Optional.of(Membership.parse(text));
        } catch (IllegalArgumentException _) {
            // The volume's nodes report it.
            return Optional.empty();
        }
    }

    private static Presence presence(String text) {
        try {
            return RecordJson.parse(text, Presence.class);
        } catch (IOException e) {
            return new Presence(0, "its report in etcd is invalid: " + e.getMessage(), Set.of(), 0);
        }
    }

    /// Returns the latest view, without I/O.
    public ClusterView view() {
        return view;
    }

    /// Returns the catalog as etcd had it when it was last available.
    public Catalog stored() {
        return stored;
    }

    /// Whether this release may use the catalog in etcd. If not, the view keeps the last catalog that it could use.
    public boolean supportsFormat() {
        return stored.formatFault().isEmpty();
    }

    /// Whether etcd is reachable, whatever it holds.
    public boolean isConnected() {
        return outage == null;
    }

    /// Whether the first attempt to read etcd has ended.
    public boolean hasTried() {
        return !CONNECTING.equals(outage);
    }

    /// Adds a listener that runs [after changes][ViewListeners] of the view, and only wakes a loop.
    public void onChange(Runnable listener) {
        listeners.add(listener);
    }

    /// Adds a listener that runs at once after each change of the view, and must not block.
    public void onEachChange(Runnable listener) {
        immediateListeners.add(listener);
    }

    /// Waits until the view satisfies a condition, and returns whether it does.
    public boolean await(Predicate<ClusterView> condition, Duration timeout) throws InterruptedException {
        return changed.await(() -> holds(condition), timeout);
    }

    /// Under the lock, the view and the state from which it was made change together.
    private boolean holds(Predicate<ClusterView> condition) {
        synchronized (lock) {
            return condition.test(view);
        }
    }

    /// Returns a view that has every change of the catalog, the leases and the membership records that was complete
    /// before the call. It may have a fault.
    ///
    /// @throws IOException if etcd is unavailable, or its catalog has a newer format than this release
    public ClusterView refresh() throws IOException, InterruptedException {
        Catalog before = stored;
        String head;
        boolean delivered;
        try {
            JsonNode range = etcd.call("kv/range", key(CATALOG + Catalog.HEAD));
            head = value(range);
            delivered = mirror.awaitRevision(Etcd.revision(range), WATCH_TIMEOUT);
        } catch (IOException e) {
            throw new CatalogFault(describeOutage(String.valueOf(e.getMessage())));
        }
        long version = Catalog.versionOf(head);
        // If etcd has been restored, the mirror has the lost catalog until it lists the keys again.
        boolean regressed = version < Catalog.versionOf(before.head());
        boolean arrived = delivered
                && await(
                        _ -> outage == null
                                && !(regressed && stored.hasHeadOf(before))
                                && (head.isEmpty()
                                        ? stored.head().isEmpty()
                                        : Catalog.versionOf(stored.head()) >= version),
                        WATCH_TIMEOUT);
        if (!arrived) {
            throw new CatalogFault(
                    Objects.requireNonNullElse(outage, START_ETCD.note("etcd does not deliver its changes")));
        }
        Optional<String> newerFormat = stored.formatFault();
        if (newerFormat.isPresent()) {
            throw new CatalogFault(upgrade(newerFormat.get()));
        }
        return view;
    }

    /// Sets a check that runs before each [#update], and may block or reject it.
    public void setPrecondition(Task.Action check) {
        precondition = check;
    }

    /// Applies a change to the newest catalog, and returns a view that has it.
    ///
    /// @throws IOException if the change is rejected, or the view is not current. If etcd fails in the middle, the
    ///     message states that the outcome is unknown
    public ClusterView update(Change change) throws IOException, InterruptedException {
        precondition.run();
        Deadline deadline = Deadline.after(UPDATE_TIMEOUT);
        writing.acquire();
        try {
            do {
                ClusterView base = refresh();
                if (base.faultNote() != null) {
                    throw new CatalogFault(base.faultNote());
                }
                CatalogEdit edit = change.decide(base).over(base.catalog());
                if (edit.changes().isEmpty()) {
                    return base;
                }
                if (commit(base.catalog(), edit, base.catalog().version() + 1)) {
                    return view;
                }
            } while (!deadline.hasPassed());
        } finally {
            writing.release();
        }
        throw new IOException("other hosts keep changing the catalog; try again");
    }

    /// Stores the first catalog of a cluster. Returns false if etcd has one already.
    public boolean create(CatalogEdit edit) throws IOException, InterruptedException {
        return commit(Catalog.EMPTY, edit, 1);
    }

    /// Replaces the catalog in etcd with a newer one. An interrupted call can be repeated, because the version is
    /// raised only by the last transaction.
    public void restore(Catalog newest) throws IOException, InterruptedException {
        newest.requireFormat();
        long version = newest.version() + RESTORE_VERSIONS;
        writing.acquire();
        try {
            while (true) {
                ClusterView _ = refresh();
                Catalog base = stored;
                if (base.version() >= version && base.clusterId().equals(newest.clusterId())) {
                    return;
                }
                CatalogEdit edit = difference(base, newest);
                // Version 0 makes every host keep its own catalog in the meantime.
                boolean _ = commit(base, edit, edit.changes().isEmpty() ? version : 0);
            }
        } finally {
            writing.release();
        }
    }

    /// Returns as many of the changes that turn one catalog into another as fit into a transaction.
    private static CatalogEdit difference(Catalog from, Catalog to) {
        List<String> keys = Stream.concat(from.entries("").keySet().stream(), to.entries("").keySet().stream())
                .distinct()
                .filter(key -> !key.equals(Catalog.HEAD) && !from.get(key).equals(to.get(key)))
                .limit(CatalogEdit.KEYS_MAX)
                .toList();
        CatalogEdit edit = new CatalogEdit();
        long chars = 0;
        for (String key : keys) {
            chars += to.get(key).orElse("").length();
            if (chars > RESTORE_CHARS_MAX && !edit.changes().isEmpty()) {
                break;
            }
            to.get(key).ifPresentOrElse(value -> edit.put(key, value), () -> edit.delete(key));
        }
        return edit;
    }

    /// Deletes the keys of a deleted volume's nodes.
    public void deleteMembership(String membershipId) throws IOException, InterruptedException {
        Names.checkLabel("membership ID", membershipId);
        JsonNode _ = etcd.call("kv/deleterange", Etcd.prefixRange(ROOT + membershipId + "/"));
    }

    /// Stores an edit unless the catalog has changed since `base`. Returns whether it did, once the view has moved on.
    private boolean commit(Catalog base, CatalogEdit edit, long version) throws IOException, InterruptedException {
        String previous = base.head();
        String head = base.nextHead(version);
        ObjectNode transaction = Json.object();
        ObjectNode guard = key(CATALOG + Catalog.HEAD);
        transaction
                .putArray("compare")
                .add(
                        previous.isEmpty()
                                ? guard.put("target", "VERSION").put("version", 0)
                                : guard.put("target", "VALUE").put("value", Etcd.encode(previous)));
        ArrayNode operations = transaction.putArray("success");
        edit.changes().forEach((key, value) -> operations.add(operation(CATALOG + key, value)));
        operations.add(operation(CATALOG + Catalog.HEAD, Optional.of(head)));
        operations.add(operation(RECEIPTS + host, Optional.of(head)));
        transaction.putArray("failure").addObject().set("requestRange", key(RECEIPTS + host));
        JsonNode response = send(transaction);
        boolean _ = await(_ -> !stored.head().equals(previous), WATCH_TIMEOUT);
        return response.path("succeeded").asBoolean()
                || value(response.path("responses").path(0).path("response_range"))
                        .equals(head);
    }

    private JsonNode send(ObjectNode transaction) throws IOException, InterruptedException {
        try {
            return etcd.call("kv/txn", transaction);
        } catch (IOException _) {
            // The guard lets only one of the two attempts take effect.
            try {
                return etcd.call("kv/txn", transaction);
            } catch (IOException e) {
                throw new IOException(
                        "etcd failed, and may or may not have stored the change (%s); check `lockstep cluster status`"
                                .formatted(e.getMessage()),
                        e);
            }
        }
    }

    static ObjectNode operation(String key, Optional<String> value) {
        return value.isPresent()
                ? Json.object().set("requestPut", key(key).put("value", Etcd.encode(value.get())))
                : Json.object().set("requestDeleteRange", key(key));
    }

    public static ObjectNode key(String key) {
        return Json.object().put("key", Etcd.encode(key));
    }

    private static String value(JsonNode range) throws IOException {
        return Etcd.decode(range.path("kvs").path(0).path("value"));
    }

    /// Returns the client, which the store closes.
    public EtcdClient etcd() {
        return etcd;
    }

    /// Stores a volume's record beside its membership record, unless that has been deleted. It is not a part of the
    /// catalog, so that a change costs the other hosts no write to their pools.
    public void storeScrub(String membershipId, ScrubRecord record) throws IOException, InterruptedException {
        String prefix = ROOT + membershipId;
        ObjectNode transaction = Json.object();
        transaction
                .putArray("compare")
                .add(key(prefix + "/members")
                        .put("target", "VERSION")
                        .put("result", "GREATER")
                        .put("version", 0));
        transaction.putArray("success").add(operation(prefix + "/scrub", Optional.of(RecordJson.text(record))));
        JsonNode _ = etcd().call("kv/txn", transaction);
    }

    @Override
    public void close() {
        mirror.close();
        etcd.close();
    }
}
