package dev.lockstep.cluster.host;

import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogFault;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.HostVersion;
import dev.lockstep.cluster.catalog.Links;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.event.EventLog;
import dev.lockstep.cluster.pool.Storage;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// This host as a part of the cluster: its record in the catalog, its lease, its pool, its nodes and its calls to the
/// other hosts. Thread-safe.
public final class LocalHost implements AutoCloseable {
    private static final Duration INTERVAL = Duration.ofSeconds(1);
    private static final Duration LEASE_MIN = Duration.ofSeconds(5);
    private static final int LEASE_HEARTBEAT_TIMEOUTS = 3;

    /// How long a command waits for a running host to join and to obtain its lease.
    public static final Duration REGISTRATION_TIMEOUT = Duration.ofSeconds(10);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final HostConfig config;
    private final HostPool pool;
    private final CatalogStore store;
    private final CatalogStore.Change migration;
    private final Duration timeToLive;
    private final HostLease lease;
    private final EventLog events;
    private final Nodes nodes;
    private final Peers peers;
    private final LinkWatch linkWatch;
    private final CatalogConfirmation confirmation = new CatalogConfirmation(this);
    private final RepairCounter repairs = new RepairCounter(this);
    private final Loop joinLoop = new Loop("cluster", this::join);
    private final Loop leaseLoop = new Loop("lease", this::renewLease);

    /// The [Time#nanos] since which each replica has not been working, by the ID of its volume.
    private final Map<String, Long> failingSince = new ConcurrentHashMap<>();

    private volatile Set<String> suspects = Set.of();

    /// Whether another machine may have joined under this name, at a former address. Used only by [#joinLoop].
    private boolean wasRemoved;

    /// Connects to etcd, without waiting for it.
    ///
    /// @param migration updates the records of earlier releases, in the transaction that registers this host
    public LocalHost(
            HostConfig config,
            Storage storage,
            EtcdClient etcd,
            Nodes nodes,
            Network network,
            CatalogStore.Change migration) {
        this.migration = migration;
        this.config = config;
        this.nodes = nodes;
        store = new CatalogStore(etcd, config.name());
        peers = new Peers(config.name(), store, Connection.to(nodes.monitor()), network);
        linkWatch = new LinkWatch(this);
        timeToLive =
                Collections.max(List.of(LEASE_MIN, config.heartbeatTimeout().multipliedBy(LEASE_HEARTBEAT_TIMEOUTS)));
        lease = new HostLease(store, config.name(), timeToLive);
        pool = new HostPool(storage, config, store, timeToLive);
        store.setPrecondition(confirmation::require);
        events = new EventLog(config.name(), pool::eventFiles);
    }

    /// Reads the saved catalog, and joins the cluster in the background. A host whose pool is missing or hangs only
    /// forwards requests.
    ///
    /// @param wait how long to wait for the pool, and then for etcd
    /// @throws IOException if a host that is too old is online
    public void start(Duration wait) throws IOException, InterruptedException {
        pool.start(wait);
        requireRecentHosts(wait);
        record(ClusterEvent.of("host", "the service has started"));
        events.start();
        store.onChange(joinLoop::wake);
        List.of(joinLoop, leaseLoop).forEach(Loop::start);
    }

    private void requireRecentHosts(Duration wait) throws IOException, InterruptedException {
        boolean _ = store.await(_ -> store.hasTried(), wait);
        // A host that has been killed keeps its lease for a while.
        boolean _ =
                store.await(it -> HostVersion.findOutdated(it.online(), name()).isEmpty(), failoverTimeout());
        Optional<Note> outdated = HostVersion.findOutdated(view().online(), name());
        if (outdated.isPresent()) {
            throw new IOException("cannot start the host %s: %s"
                    .formatted(name(), outdated.get().text()));
        }
    }

    private Duration join() throws IOException, InterruptedException {
        // Without its pool, a host cannot show that it is new, or that it has no catalog.
        boolean hasPool = pool.isPresent();
        boolean joining = !pool.isAccepted();
        ClusterView view = store.view();
        if (view.catalog().version() == 0) {
            boolean lost = view.online().values().stream().anyMatch(it -> it.newerCatalog() > 0);
            if (hasPool
                    && store.isConnected()
                    && !lost
                    && store.create(HostVersion.register(new CatalogEdit(), view.catalog(), name())
                            .put(config.toSettings())
                            .put(config.toRecord()))) {
                confirmation.waive();
                LOG.info("founded the cluster {}", config.toSettings().id());
            }
            return INTERVAL;
        }
        wasRemoved |= view.isCurrent() && view.isRemoved(name());
        boolean hasReplicas = joining && hasPool && poolHasReplicas();
        boolean isNew = joining && (hasPool || !view.isRemoved(name()));
        CatalogStore.Change registration = latest -> {
            HostRecord wanted = ClusterSetup.admit(
                    latest.catalog(), config, isNew, hasReplicas, !wasRemoved && !latest.isOnline(name()));
            CatalogEdit edit = latest.isCurrent()
                    ? HostVersion.register(migration.decide(latest), latest.catalog(), name())
                    : new CatalogEdit();
            return wanted.equals(latest.catalog().hosts().get(name())) ? edit : edit.put(wanted);
        };
        if (!registration.decide(view).changes().isEmpty()) {
            ClusterView _ = store.update(registration);
        }
        confirmation.require();
        pool.accept();
        if (!view.isOnline(name())) {
            leaseLoop.wake();
        }
        return Loop.UNTIL_WOKEN;
    }

    private boolean poolHasReplicas() throws IOException, InterruptedException {
        try {
            return !pool.list().isEmpty();
        } catch (IOException e) {
            throw new CatalogFault(Advice.to(Action.REPAIR_POOL)
                    .onHost(name())
                    .note("this host cannot join the cluster, because it cannot read its pool: " + e.getMessage()));
        }
    }

    private Duration renewLease() throws IOException, InterruptedException {
        // In this order, a change in between does not look like a loss of data.
        ClusterView view = store.view();
        Catalog catalog = view.catalog();
        Catalog stored = store.stored();
        if (!isMember(view) || !stored.mayPrecede(catalog) || !store.supportsFormat() || hasOutdatedKey()) {
            lease.revoke();
        } else if (store.isConnected()) {
            long newer = stored.follows(catalog) ? 0 : Math.max(catalog.version(), stored.version() + 1);
            Links links = linkWatch.examine(view);
            Set<String> failed = new HashSet<>(failedVolumes(catalog));
            failed.addAll(pool.lostVolumes());
            failed.addAll(linkWatch.cutOffVolumes(view));
            lease.renew(new Presence(pool.roundedFreeBytes(), pool.fault(), failed, newer)
                    .withLinks(links)
                    .withDrives(pool.reports(true)));
        }
        return INTERVAL;
    }

    /// The time is checked here, because the worker of a replica on a hung disk may not run again.
    private Set<String> failedVolumes(Catalog catalog) {
        return failingSince.entrySet().stream()
                .filter(since -> Time.since(since.getValue()).toSeconds()
                        >= catalog.settings().replaceAfterSeconds())
                .map(Map.Entry::getKey)
                .collect(Collectors.toSet());
    }

    /// Returns the hosts on which this one has recently seen replicas fail.
    public Set<String> suspects() {
        return suspects;
    }

    public void setSuspects(Set<String> hosts) {
        suspects = Set.copyOf(hosts);
    }

    /// Whether the catalog has this host, at its present addresses.
    public boolean isMember(ClusterView view) {
        HostRecord known = view.catalog().hosts().get(name());
        return pool.isAccepted()
                && known != null
                && known.mode() != HostRecord.Mode.REMOVED
                && known.listen().equals(config.listen().toString())
                && known.monitor().equals(config.monitor().toString());
    }

    /// Whether etcd shows that the other hosts no longer accept this host's key.
    public boolean hasOutdatedKey() {
        try {
            // During a rotation both change, so the record counts only if the key is the same before and after it.
            String key = config.currentCredential();
            ClusterView view = store.view();
            return view.isCurrent()
                    && KeyRecord.of(view.catalog())
                            .filter(it -> !it.admits(key))
                            .isPresent()
                    && key.equals(config.currentCredential());
        } catch (IOException _) {
            // The service does not start without a key.
            return false;
        }
    }

    /// Returns how long a command waits until a dead host has lost its lease, and its volumes have failed over.
    public Duration failoverTimeout() {
        return timeToLive.plus(Call.TIMEOUT);
    }

    /// Whether this host has joined and holds its lease.
    public boolean isRegistered(ClusterView view) {
        return isMember(view) && view.isOnline(name());
    }

    /// Gives a host that has yet to join with its pool a limited time to do so.
    public void awaitJoining() throws InterruptedException {
        if (!pool.isAccepted() && pool.isPresent()) {
            boolean _ = store.await(this::isRegistered, REGISTRATION_TIMEOUT);
        }
    }

    /// Returns why the host is not a member, or why its view is not current; null if both hold.
    public @Nullable Note fault(ClusterView view) {
        if (isMember(view)) {
            return view.faultNote();
        }
        Optional<String> poolFault = Optional.ofNullable(view.catalog().version() == 0 ? pool.fault() : null);
        return Optional.ofNullable(joinLoop.failure())
                .map(CatalogFault::noteOf)
                .or(() -> poolFault.map(Advice.to(Action.REPAIR_POOL).onHost(name())::note))
                .or(() -> Optional.ofNullable(view.faultNote()))
                .orElse(Advice.WAIT.note("this host has not joined the cluster"));
    }

    /// Returns the newest view that can be had: etcd's present state, or the last one if etcd is unavailable.
    public ClusterView newestView() throws InterruptedException {
        try {
            return store.isConnected() ? store.refresh() : store.view();
        } catch (IOException e) {
            ClusterView last = store.view();
            return new ClusterView(
                    last.catalog(), last.online(), last.memberships(), last.scrubs(), CatalogFault.noteOf(e));
        }
    }

    /// Returns a view with the membership records that have arrived since, so that a record which a member has just
    /// reported does not look like one that etcd has lost.
    public ClusterView withNewestRecords(ClusterView view) {
        return new ClusterView(
                view.catalog(),
                view.online(),
                store.view().memberships(),
                store.view().scrubs(),
                view.faultNote());
    }

    /// Runs a command that changes the cluster, and names it in the message of any failure.
    ///
    /// @param action such as `delete the volume`
    /// @param object the unchecked name of the volume or host
    public void attempt(String action, String object, Task.Action operation) throws IOException, InterruptedException {
        try {
            awaitJoining();
            if (!isMember(store.view())) {
                throw new IOException(String.valueOf(fault(store.view())));
            }
            operation.run();
        } catch (IOException | IllegalArgumentException e) {
            throw new IOException("cannot %s %s: %s".formatted(action, Names.quote(object), e.getMessage()), e);
        }
    }

    /// Records that a replica does not work. After `replace-after` the lease publishes that.
    ///
    /// @param sinceNanos a reading of [Time#nanos]
    public void setFailing(String volumeId, long sinceNanos) {
        failingSince.put(volumeId, sinceNanos);
    }

    public void clearFailing(String volumeId) {
        failingSince.remove(volumeId);
    }

    public String name() {
        return config.name();
    }

    public HostConfig config() {
        return config;
    }

    public HostPool pool() {
        return pool;
    }

    public CatalogConfirmation confirmation() {
        return confirmation;
    }

    public RepairCounter repairs() {
        return repairs;
    }

    public EventLog events() {
        return events;
    }

    /// Records an event that concerns this host. It does not block.
    public void record(ClusterEvent event) {
        events.record(event.onHost(name()));
    }

    public Nodes nodes() {
        return nodes;
    }

    public Peers peers() {
        return peers;
    }

    /// Returns the latest view, without I/O.
    public ClusterView view() {
        return store.view();
    }

    public CatalogStore store() {
        return store;
    }

    /// Stops without ending the lease, as a killed process would.
    public void crash() {
        List.of(joinLoop, leaseLoop).forEach(Loop::stop);
        store.close();
        events.crash();
        pool.crash();
    }

    @Override
    public void close() {
        leaseLoop.close();
        try {
            if (store.isConnected()) {
                lease.revoke();
            }
        } catch (IOException e) {
            LOG.debug("the lease was left to expire: {}", e.getMessage());
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        joinLoop.stop();
        store.close();
        record(ClusterEvent.of("host", "the service has stopped"));
        events.close();
        pool.close();
    }
}
