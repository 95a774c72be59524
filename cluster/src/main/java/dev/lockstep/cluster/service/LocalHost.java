package dev.lockstep.cluster.service;

import dev.lockstep.cluster.HostConfig;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostLease;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.pool.Pool;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// This host as a part of the cluster: its record in the catalog, its lease, and its pool with the saved catalog.
/// Thread-safe.
final class LocalHost implements AutoCloseable {
    private static final Duration INTERVAL = Duration.ofSeconds(1);
    private static final Duration LEASE_MIN = Duration.ofSeconds(5);
    private static final int LEASE_HEARTBEAT_TIMEOUTS = 3;

    /// The published free space changes in steps of this fraction, so that an idle cluster writes no revisions.
    private static final double FREE_STEP = 0.1;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final HostConfig config;
    private final Pool pool;
    private final CatalogStore store;
    private final HostLease lease;
    private final Loop poolLoop = new Loop("pool", this::examinePool);
    private final Loop joinLoop = new Loop("cluster", this::join);
    private final Loop leaseLoop = new Loop("lease", this::renewLease);
    private final Set<String> failedVolumes = ConcurrentHashMap.newKeySet();
    private final Semaphore saving = new Semaphore(1);

    /// The catalog in the pool.
    private volatile Catalog saved = Catalog.EMPTY;

    /// Whether the host has yet to be accepted with its present pool.
    private volatile boolean joining;

    private volatile Pool.Space space = new Pool.Space(0, 0);
    private volatile long publishedFreeBytes;
    private volatile @Nullable String poolFault;

    /// Reads the saved catalog and connects to etcd. A missing pool leaves a host that only forwards.
    LocalHost(HostConfig config, Pool pool) throws IOException {
        this.config = config;
        this.pool = pool;
        try {
            saved = pool.loadCatalog();
        } catch (IOException _) {
            // The measurement below reports it.
        }
        joining = saved.version() == 0;
        measurePool();
        store = new CatalogStore(config.etcd(), config.name(), saved);
        Duration timeToLive =
                Collections.max(List.of(LEASE_MIN, config.heartbeatTimeout().multipliedBy(LEASE_HEARTBEAT_TIMEOUTS)));
        lease = new HostLease(store, config.name(), timeToLive);
    }

    /// Joins the cluster in the background, and keeps the lease and the saved catalog up to date.
    void start() {
        store.onChange(poolLoop::wake);
        store.onChange(joinLoop::wake);
        List.of(poolLoop, joinLoop, leaseLoop).forEach(Loop::start);
    }

    private Duration examinePool() throws IOException, InterruptedException {
        measurePool();
        if (poolFault == null) {
            saveCatalog();
        }
        return INTERVAL;
    }

    private void measurePool() {
        try {
            space = pool.space();
            poolFault = null;
            if (Math.abs(space.freeBytes() - publishedFreeBytes) > publishedFreeBytes * FREE_STEP) {
                publishedFreeBytes = space.freeBytes();
            }
        } catch (IOException e) {
            if (poolFault == null) {
                LOG.error("{}", e.getMessage());
            }
            space = new Pool.Space(0, 0);
            poolFault = e.getMessage();
        }
    }

    /// Stores the newest catalog in the pool, unless it is there.
    void saveCatalog() throws IOException, InterruptedException {
        saving.acquire();
        try {
            Catalog catalog = store.view().catalog();
            if (!joining && catalog.version() != saved.version()) {
                pool.saveCatalog(catalog);
                saved = catalog;
            }
        } finally {
            saving.release();
        }
    }

    private Duration join() throws IOException, InterruptedException {
        ClusterView view = store.view();
        if (view.catalog().version() == 0) {
            boolean lost = view.online().values().stream().anyMatch(it -> it.newerCatalog() > 0);
            if (store.isConnected()
                    && !lost
                    && store.create(new CatalogEdit().put(config.toSettings()).put(config.toRecord()))) {
                LOG.info("founded the cluster {}", config.toSettings().id());
            }
            return INTERVAL;
        }
        boolean hasReplicas = joining && poolFault == null && !pool.list().isEmpty();
        // A host without its pool cannot show that it is new.
        boolean isNew = joining && (poolFault == null || !view.isRemoved(name()));
        CatalogStore.Change registration = latest -> {
            HostRecord wanted = ClusterSetup.admit(latest.catalog(), config, isNew, hasReplicas);
            return wanted.equals(latest.catalog().hosts().get(name()))
                    ? new CatalogEdit()
                    : new CatalogEdit().put(wanted);
        };
        if (!registration.decide(view).changes().isEmpty()) {
            ClusterView _ = store.update(registration);
        }
        if (joining) {
            joining = false;
            poolLoop.wake();
        }
        if (!view.online().containsKey(name())) {
            leaseLoop.wake();
        }
        return Loop.UNTIL_WOKEN;
    }

    private Duration renewLease() throws IOException, InterruptedException {
        ClusterView view = store.view();
        if (!isMember(view)) {
            lease.revoke();
        } else if (store.isConnected()) {
            long version = view.catalog().version();
            long newer = store.stored().version() < version && store.stored().mayPrecede(view.catalog()) ? version : 0;
            lease.renew(new Presence(publishedFreeBytes, poolFault(), failedVolumes, newer));
        }
        return INTERVAL;
    }

    /// Whether the catalog has this host, at its present addresses.
    boolean isMember(ClusterView view) {
        HostRecord known = view.catalog().hosts().get(name());
        return !joining
                && known != null
                && known.mode() != HostRecord.Mode.REMOVED
                && known.listen().equals(config.listen().toString())
                && known.monitor().equals(config.monitor().toString());
    }

    /// Returns why the host is not a member, or why its view is not current; null if both hold.
    @Nullable
    String fault(ClusterView view) {
        if (isMember(view)) {
            return view.fault();
        }
        return Stream.of(joinLoop.fault(), view.fault())
                .filter(Objects::nonNull)
                .findFirst()
                .orElse("this host has not joined the cluster");
    }

    /// Returns the newest view that can be had: etcd's present state, or the last one if etcd is unavailable.
    ClusterView newestView() throws InterruptedException {
        try {
            return store.isConnected() ? store.refresh() : store.view();
        } catch (IOException e) {
            ClusterView last = store.view();
            return new ClusterView(last.catalog(), last.online(), last.memberships(), e.getMessage());
        }
    }

    interface Operation {
        void run() throws IOException, InterruptedException;
    }

    /// Runs a command that changes the cluster, and names it in the message of any failure.
    ///
    /// @param action such as `delete the volume`
    /// @param object the unchecked name of the volume or host
    void attempt(String action, String object, Operation operation) throws IOException, InterruptedException {
        try {
            if (!isMember(store.view())) {
                throw new IOException(fault(store.view()));
            }
            operation.run();
        } catch (IOException | IllegalArgumentException e) {
            throw new IOException("cannot %s %s: %s".formatted(action, Names.quote(object), e.getMessage()), e);
        }
    }

    /// Publishes whether a volume's replica has failed for `replace-after`.
    void setFailed(String volumeId, boolean failed) {
        if (failed ? failedVolumes.add(volumeId) : failedVolumes.remove(volumeId)) {
            leaseLoop.wake();
        }
    }

    String name() {
        return config.name();
    }

    HostConfig config() {
        return config;
    }

    Pool pool() {
        return pool;
    }

    CatalogStore store() {
        return store;
    }

    Pool.Space space() {
        return space;
    }

    /// Returns why the pool cannot be used, or its catalog cannot be saved; null if both work.
    @Nullable
    String poolFault() {
        String missing = poolFault;
        return missing != null ? missing : poolLoop.fault();
    }

    /// Stops without ending the lease, as a killed process would.
    void crash() {
        List.of(joinLoop, leaseLoop, poolLoop).forEach(Loop::stop);
        store.close();
        poolLoop.close();
    }

    @Override
    public void close() {
        leaseLoop.close();
        try {
            if (store.isConnected()) {
                lease.revoke();
            }
            saveCatalog();
        } catch (IOException e) {
            LOG.debug("the lease or the catalog was left as it is: {}", e.getMessage());
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        crash();
    }
}
