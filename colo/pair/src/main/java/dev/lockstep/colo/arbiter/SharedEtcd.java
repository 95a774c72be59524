package dev.lockstep.colo.arbiter;

import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The etcd client that the nodes of a process share, and their view of the membership records.
///
/// With more than one node it follows all records through one watch, so an idle node sends etcd nothing. Thread-safe.
final class SharedEtcd implements EtcdMirror.Listener {
    static final String PREFIX = "lockstep/";

    /// How long the outcome of a health check applies.
    private static final long HEALTH_NANOS = TimeUnit.SECONDS.toNanos(2);

    /// How long the records apply after the watch has failed.
    private static final long STALE_NANOS_MAX = TimeUnit.SECONDS.toNanos(10);

    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(1);
    private static final Duration LISTING_TIMEOUT = Duration.ofSeconds(3);

    /// Guards: CLIENTS, and `users` and `mirror` of each.
    private static final ReentrantLock LOCK = new ReentrantLock();

    private static final Map<ArbiterOptions, SharedEtcd> CLIENTS = new HashMap<>();

    final EtcdSession session;
    final Etcd etcd;
    final TransactionBatcher transactions;

    /// How many of the users are nodes.
    final AtomicInteger nodes = new AtomicInteger();

    /// See [ArbiterClient#storeId].
    volatile String storeId = "";

    private final ArbiterOptions options;
    private int users;
    private @Nullable EtcdMirror mirror;

    /// The valid records, by their keys.
    private final Map<String, Membership> records = new ConcurrentHashMap<>();

    private volatile boolean watching;

    /// When the watch last failed.
    private volatile long watchedNanos = System.nanoTime() - STALE_NANOS_MAX;

    private final AtomicLong checkedNanos = new AtomicLong(System.nanoTime() - HEALTH_NANOS);
    private volatile @Nullable String fault;

    private SharedEtcd(ArbiterOptions options) throws IOException {
        this.options = options;
        session = new EtcdSession(options);
        etcd = new Etcd(session, REQUEST_TIMEOUT, session::close);
        // With a client of their own, the batches do not queue behind single requests.
        transactions = new TransactionBatcher(etcd.withTimeout(REQUEST_TIMEOUT));
    }

    /// Returns the client for these options. The caller calls [#release] once.
    static SharedEtcd acquire(ArbiterOptions options) throws IOException {
        LOCK.lock();
        try {
            SharedEtcd shared = CLIENTS.get(options);
            if (shared == null) {
                shared = new SharedEtcd(options);
                CLIENTS.put(options, shared);
            }
            shared.users++;
            return shared;
        } finally {
            LOCK.unlock();
        }
    }

    void release() {
        LOCK.lock();
        try {
            users--;
            if (users == 0) {
                CLIENTS.remove(options);
                if (mirror != null) {
                    mirror.close();
                }
                etcd.close();
            }
        } finally {
            LOCK.unlock();
        }
    }

    /// Returns the record that the watch has reported last. It begins the watch if that is worthwhile.
    Optional<Membership> watched(Nonce volume) {
        if (!watching) {
            startWatching();
        }
        // If every node read its record after each slow response, that would keep etcd slow.
        return Optional.ofNullable(records.get(PairKeys.key(volume, PairKeys.MEMBERS)))
                .filter(_ -> watching || System.nanoTime() - watchedNanos < STALE_NANOS_MAX);
    }

    /// Whether more than one node uses the client.
    boolean isShared() {
        return nodes.get() > 1;
    }

    /// Runs a check on behalf of all nodes, unless one has begun in the last 2 s.
    ///
    /// @throws IOException if the last check has failed
    void requireHealth(Task.Action check) throws IOException, InterruptedException {
        long checked = checkedNanos.get();
        if (System.nanoTime() - checked >= HEALTH_NANOS && checkedNanos.compareAndSet(checked, System.nanoTime())) {
            try {
                check.run();
                fault = null;
            } catch (IOException e) {
                fault = String.valueOf(e.getMessage());
            }
        }
        String reason = fault;
        if (reason != null) {
            throw new IOException(reason);
        }
    }

    private void startWatching() {
        LOCK.lock();
        try {
            if (mirror == null && isShared()) {
                mirror = new EtcdMirror(etcd.withTimeout(LISTING_TIMEOUT), PREFIX, this);
            }

        } finally {
            LOCK.unlock();
        }
    }

    @Override
    public void changed(Map<String, Optional<Etcd.Entry>> changes) {
        changes.forEach((key, entry) -> {
            if (key.endsWith("/" + PairKeys.MEMBERS)) {
                records.compute(
                        Etcd.encode(key), (_, _) -> entry.map(SharedEtcd::parse).orElse(null));
            }
        });
        watching = true;
    }

    /// Returns null for an invalid record, which its node then reads and reports.
    private static @Nullable Membership parse(Etcd.Entry entry) {
        try {
            return Membership.parse(entry.value());
        } catch (IllegalArgumentException _) {
            return null;
        }
    }

    @Override
    public void unavailable(String reason) {
        if (watching) {
            watchedNanos = System.nanoTime();
            watching = false;
        }
    }
}
