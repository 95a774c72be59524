package dev.lockstep.colo.arbiter;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Claim.Grant;
import dev.lockstep.colo.machine.Claim.Terms;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;

/// An arbiter that keeps its state in etcd, under `lockstep/PAIR/`.
///
/// A claim is granted by a transaction that fails if the last grant or the primary's lease has
/// changed since they were read. An idle pair creates no revisions.
///
/// etcd can lose a grant, for example when it is restored from a snapshot. Both nodes write back the
/// newest grant that they have seen. A node that detects a loss rejects unforced claims until it has
/// been in sync with its peer again.
///
/// @hidden
public final class EtcdArbiter implements Arbiter {
    private static final String LEASE_ID = "ID";

    /// How often a claim is retried whose keys changed between the read and the transaction.
    private static final int ATTEMPTS_MAX = 8;

    private final SharedEtcd shared;
    private final Etcd etcd;
    private final AtomicBoolean closed = new AtomicBoolean();
    private final ClusterHistory history = new ClusterHistory();

    /// The lease of this process; 0 if it has none. Used only by the thread that calls [#renew].
    private long lease;

    /// Creates an arbiter. It connects at the first request.
    ///
    /// @throws IOException if the certificates cannot be read or used
    public EtcdArbiter(ArbiterOptions options) throws IOException {
        shared = SharedEtcd.acquire(options);
        etcd = shared.etcd;
    }

    /// The result of a read.
    ///
    /// @param newestGrant the stored grant, or a newer one that etcd has lost
    /// @param alarm an active alarm of the cluster, under which it rejects writes
    private record View(PairKeys keys, Optional<Grant> newestGrant, Optional<String> alarm) {}

    @Override
    public void grant(Claim claim) throws IOException, InterruptedException {
        Nonce pair = claim.history().pair();
        for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
            View view = read(pair);
            require(claim, view);
            boolean needsNoLease = claim.terms().yieldsToLease() && !view.keys().isLeased();
            if (storeOrReadBack(pair, claim.grant(), view.keys(), needsNoLease)) {
                history.granted(claim.grant());
                return;
            }
        }
        throw new IOException(
                "etcd did not store the grant: the keys under lockstep/%s/ keep changing".formatted(pair));
    }

    @Override
    public void check(Claim claim) throws IOException, InterruptedException {
        View view = read(claim.history().pair());
        require(claim, view);
        requireNoAlarm(view.alarm());
    }

    @Override
    public Optional<Membership> membership(Nonce volume) throws IOException, InterruptedException {
        Etcd.Observed observed = etcd.read(PairKeys.range(volume));
        PairKeys keys = PairKeys.parse(volume, observed.response());
        requireNoAlarm(alarm(observed));
        return keys.membership();
    }

    @Override
    public boolean confirms(Nonce volume, Membership record) throws IOException, InterruptedException {
        if (shared.isShared()) {
            ping();
        }
        return shared.confirms(volume, record);
    }

    @Override
    public Optional<Membership> replace(Identity history, Optional<Membership> expected, Membership next)
            throws IOException, InterruptedException {
        String members = PairKeys.key(history.pair(), PairKeys.MEMBERS);
        String granted = PairKeys.key(history.pair(), PairKeys.GRANTED);
        ObjectNode transaction = Json.object();
        ArrayNode conditions = transaction.putArray("compare");
        ArrayNode changes = transaction.putArray("success");
        changes.addObject().putObject("requestPut").put("key", members).put("value", Etcd.encode(next.format()));
        if (expected.isPresent()) {
            conditions
                    .addObject()
                    .put("target", "VALUE")
                    .put("key", members)
                    .put("value", Etcd.encode(expected.get().format()));
        } else {
            PairKeys keys = PairKeys.parse(
                    history.pair(), etcd.read(PairKeys.range(history.pair())).response());
            if (next.version() == 1 && !Claim.allowsMembers(history, keys.grant())) {
                return keys.membership();
            }
            conditions.addObject().put("target", "VERSION").put("key", members).put("version", 0);
            conditions.addObject().put("target", "MOD").put("key", granted).put("modRevision", keys.grantRevision());
            changes.addObject()
                    .putObject("requestPut")
                    .put("key", granted)
                    .put("value", PairKeys.encode(Claim.closingGrant(history)));
        }
        return shared.transactions.run(history.pair(), transaction) ? Optional.of(next) : membership(history.pair());
    }

    private void require(Claim claim, View view) throws Refusal {
        if (view.keys().membership().isPresent()) {
            throw new Refusal(
                    FailureSource.ARBITER,
                    "the volume has a membership record, so this node cannot continue as one of a pair");
        }
        Optional<FailureSource> obstacle =
                claim.obstacle(view.newestGrant(), view.keys().isLeased());
        if (obstacle.isPresent()) {
            throw new Refusal(
                    obstacle.get(),
                    obstacle.get() == FailureSource.PEER_PROMOTED
                            ? "the arbiter allowed the peer to continue alone, so this node lacks writes"
                            : "the primary still holds its lease at the arbiter");
        }
        String loss = history.loss();
        if (loss != null && claim.terms() != Terms.IN_ANY_CASE) {
            throw new Refusal(
                    FailureSource.ARBITER, loss + ", so the peer may have continued alone without a record of it");
        }
    }

    /// Writes a grant like [#store]. If the reply is lost, the stored grant shows the outcome.
    private boolean storeOrReadBack(Nonce pair, Grant grant, PairKeys read, boolean needsNoLease)
            throws IOException, InterruptedException {
        try {
            return store(pair, grant, read, needsNoLease);
        } catch (IOException e) {
            if (read(pair).keys().grant().equals(Optional.of(grant))) {
                return true;
            }
            throw e;
        }
    }

    /// Writes a grant, unless the stored one has changed since `read`. Returns whether it did.
    private boolean store(Nonce pair, Grant grant, PairKeys read, boolean needsNoLease)
            throws IOException, InterruptedException {
        String granted = PairKeys.key(pair, PairKeys.GRANTED);
        ObjectNode transaction = Json.object();
        ArrayNode conditions = transaction.putArray("compare");
        conditions.addObject().put("target", "MOD").put("key", granted).put("modRevision", read.grantRevision());
        if (needsNoLease) {
            conditions
                    .addObject()
                    .put("target", "VERSION")
                    .put("key", PairKeys.key(pair, PairKeys.ALIVE))
                    .put("version", 0);
        }
        transaction
                .putArray("success")
                .addObject()
                .putObject("requestPut")
                .put("key", granted)
                .put("value", PairKeys.encode(grant));
        return etcd.call("kv/txn", transaction).path("succeeded").asBoolean();
    }

    private View read(Nonce pair) throws IOException, InterruptedException {
        ClusterHistory.Observation before = history.latest();
        Etcd.Observed observed = etcd.read(PairKeys.range(pair));
        PairKeys keys = PairKeys.parse(pair, observed.response());
        Optional<Grant> newest = history.record(
                before, new ClusterHistory.Observation(pair, ClusterHistory.Position.of(observed), keys));
        return new View(keys, newest, alarm(observed));
    }

    private static Optional<String> alarm(Etcd.Observed observed) {
        return observed.status()
                .path("errors")
                .valueStream()
                .map(JsonNode::asText)
                .filter(error -> error.contains("alarm:"))
                .map(error -> error.substring(error.indexOf("alarm:") + "alarm:".length())
                        .strip())
                .findFirst();
    }

    private static void requireNoAlarm(Optional<String> alarm) throws IOException {
        if (alarm.isPresent()) {
            throw new IOException(
                    "etcd rejects writes because of the alarm %s (see `etcdctl alarm list`)".formatted(alarm.get()));
        }
    }

    @Override
    public Optional<Grant> renew(Nonce pair) throws IOException, InterruptedException {
        boolean expired = lease == 0 || keepAlive() <= 0;
        View view = read(pair);
        repair(pair, view);
        long held = expired
                ? etcd.call("lease/grant", Json.object().put("TTL", LEASE_SECONDS))
                        .path(LEASE_ID)
                        .asLong()
                : lease;
        // Each put is a revision that etcd keeps until it is compacted. If a former primary has taken
        // the key, it is put again once that lease has expired.
        if (expired || !view.keys().isLeased()) {
            put(Json.object()
                    .put("key", PairKeys.key(pair, PairKeys.ALIVE))
                    .put("value", Etcd.encode("primary"))
                    .put("lease", held));
        }
        lease = held;
        requireNoLoss();
        return view.newestGrant();
    }

    /// Renews the lease and returns its remaining seconds; 0 if it has expired.
    private long keepAlive() throws IOException, InterruptedException {
        return etcd.call("lease/keepalive", Json.object().put(LEASE_ID, lease))
                .path("result")
                .path("TTL")
                .asLong();
    }

    @Override
    public boolean watch(Nonce pair) throws IOException, InterruptedException {
        View view = read(pair);
        repair(pair, view);
        requireNoLoss();
        return view.keys().isLeased();
    }

    /// Writes the keys that etcd has lost or never had.
    private void repair(Nonce pair, View view) throws IOException, InterruptedException {
        requireNoAlarm(view.alarm());
        if (!view.newestGrant().equals(view.keys().grant())) {
            boolean _ = store(pair, view.newestGrant().orElseThrow(), view.keys(), false);
        }
        if (!view.keys().registered()) {
            put(Json.object().put("key", PairKeys.key(pair, PairKeys.REGISTERED)));
        }
    }

    private void put(ObjectNode request) throws IOException, InterruptedException {
        JsonNode _ = etcd.call("kv/put", request);
    }

    private void requireNoLoss() throws IOException {
        String loss = history.loss();
        if (loss != null) {
            throw new IOException(loss + " and the pair has not been in sync since");
        }
    }

    @Override
    public void peerInSync(long nanos) {
        history.peerInSync(nanos);
    }

    @Override
    public void ping() throws IOException, InterruptedException {
        if (shared.isShared()) {
            shared.requireHealth(() -> requireNoAlarm(alarm(readPrefix())));
        } else {
            Etcd.Observed _ = readPrefix();
        }
    }

    private Etcd.Observed readPrefix() throws IOException, InterruptedException {
        return etcd.read(Json.object().put("key", Etcd.encode("lockstep/")));
    }

    @Override
    public void close() {
        if (!closed.getAndSet(true)) {
            shared.release();
        }
    }
}
