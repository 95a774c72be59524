package dev.lockstep.colo.arbiter;

import dev.lockstep.colo.machine.Claim.Grant;
import dev.lockstep.colo.machine.Nonce;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// What this process has seen of an etcd cluster, kept to detect that the cluster has lost data.
///
/// A cluster that was restored from a snapshot or rebuilt may lack a grant. No single field reveals
/// that: the cluster ID is derived from the peer URLs and the cluster token and so can recur, and a
/// restore can raise the revision. A restore does restart the Raft log. All of these are compared.
///
/// Thread-safe; no method blocks.
final class ClusterHistory {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Heartbeats that arrive sooner than this after a loss was detected may have been queued before it.
    private static final long CONFIRMATION_NANOS = TimeUnit.SECONDS.toNanos(Arbiter.LEASE_SECONDS);

    /// The identity of a cluster and its counters, none of which decreases in a healthy cluster.
    ///
    /// @param raftIndex 0 if unknown
    record Position(String clusterId, long revision, long raftTerm, long raftIndex) {
        static Position of(Etcd.Observed observed) {
            JsonNode header = observed.response().path("header");
            return new Position(
                    header.path("cluster_id").asString(),
                    header.path("revision").asLong(),
                    header.path("raft_term").asLong(),
                    observed.status().path("raftIndex").asLong());
        }

        /// Describes how this position contradicts an earlier one; null if it does not.
        @Nullable
        String regressionFrom(Position earlier) {
            if (!clusterId.equals(earlier.clusterId)) {
                return "its cluster ID changed from %s to %s".formatted(earlier.clusterId, clusterId);
            }
            if (revision < earlier.revision) {
                return "its revision fell from %d to %d".formatted(earlier.revision, revision);
            }
            boolean restarted = raftTerm < earlier.raftTerm || (raftIndex != 0 && raftIndex < earlier.raftIndex);
            return restarted ? "its Raft log was restarted" : null;
        }
    }

    /// The result of a read. A later read is compared only with one that ended before it began.
    record Observation(Nonce pair, Position position, PairKeys keys, String storeId) {}

    private final ReentrantLock lock = new ReentrantLock();

    private @Nullable Observation latest;
    private Optional<Grant> newestGrant = Optional.empty();
    private @Nullable String loss;
    private long lossNanos;

    /// Returns the observation to pass to [#record] for a read that begins now.
    @Nullable
    Observation latest() {
        lock.lock();
        try {
            return latest;
        } finally {
            lock.unlock();
        }
    }

    /// Records a read.
    ///
    /// @param before what [#latest] returned before the read began
    /// @return the newest grant known for the pair, which etcd may have lost
    Optional<Grant> record(@Nullable Observation before, Observation now) {
        lock.lock();
        try {
            if (latest != null && !latest.pair().equals(now.pair())) {
                newestGrant = Optional.empty();
            }
            latest = now;
            String reason = before == null || !before.pair().equals(now.pair()) ? null : lossBetween(before, now);
            if (reason != null) {
                loss = "etcd was restored or has lost data (%s)".formatted(reason);
                lossNanos = System.nanoTime();
                LOG.warn("{}", loss);
            }
            now.keys()
                    .grant()
                    .filter(stored -> newestGrant.isEmpty()
                            || stored.epoch() >= newestGrant.get().epoch())
                    .ifPresent(stored -> newestGrant = Optional.of(stored));
            return newestGrant;
        } finally {
            lock.unlock();
        }
    }

    private static @Nullable String lossBetween(Observation before, Observation now) {
        boolean deleted = (before.keys().registered() && !now.keys().registered())
                || now.keys().grantRevision() < before.keys().grantRevision();
        String regression = now.position().regressionFrom(before.position());
        if (regression != null || deleted) {
            return regression == null ? "keys of this pair were deleted" : regression;
        }
        return before.storeId().isEmpty() || before.storeId().equals(now.storeId())
                ? null
                : "another cluster has responded";
    }

    /// Records that etcd has stored a grant for this node, which supersedes any that were lost.
    void granted(Grant grant) {
        lock.lock();
        try {
            newestGrant = Optional.of(grant);
            loss = null;
        } finally {
            lock.unlock();
        }
    }

    /// Records that the peer was in sync at a [System#nanoTime]. If that was after a loss, neither node
    /// had been granted a claim that still matters.
    void peerInSync(long nanos) {
        lock.lock();
        try {
            if (loss != null && nanos - lossNanos > CONFIRMATION_NANOS) {
                loss = null;
                LOG.info(
                        "the pair is in sync, so etcd has lost no grant that matters; automatic failover is available");
            }
        } finally {
            lock.unlock();
        }
    }

    /// Describes the loss that makes etcd's contents unreliable; null if there is none.
    @Nullable
    String loss() {
        lock.lock();
        try {
            return loss;
        } finally {
            lock.unlock();
        }
    }
}
