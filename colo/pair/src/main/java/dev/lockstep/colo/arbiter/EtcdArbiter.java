package dev.lockstep.colo.arbiter;

import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Claim.Grant;
import dev.lockstep.colo.machine.Claim.Terms;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Optional;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The arbiter of a pair, which keeps its state in etcd, under `lockstep/PAIR/`.
///
/// A claim is granted by a transaction that fails if the last grant or the primary's lease has
/// changed since they were read. An idle pair creates no revisions.
///
/// etcd can lose a grant, for example when it is restored from a snapshot. Both nodes write back the
/// newest grant that they have seen. A node that detects a loss rejects unforced claims until it has
/// been in sync with its peer again.
public final class EtcdArbiter implements Arbiter {
    private static final String LEASE_ID = "ID";

    /// How often a claim is retried whose keys changed between the read and the transaction.
    private static final int ATTEMPTS_MAX = 8;

    private final ArbiterClient client;
    private final Etcd etcd;
    private final ClusterHistory history = new ClusterHistory();

    /// The lease of this process; 0 if it has none. Used only by the thread that calls [#renew].
    private long lease;

    /// Creates an arbiter that uses a client, and closes it. It connects at the first request.
    public EtcdArbiter(ArbiterClient client) {
        this.client = client;
        etcd = client.shared.etcd;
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
        ArbiterClient.requireNoAlarm(view.alarm());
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
        // Under an alarm, the ID cannot be created.
        String store = ArbiterClient.alarm(observed).isEmpty() ? client.readStoreId() : client.storeId();
        Optional<Grant> newest = history.record(
                before, new ClusterHistory.Observation(pair, ClusterHistory.Position.of(observed), keys, store));
        return new View(keys, newest, ArbiterClient.alarm(observed));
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
        ArbiterClient.requireNoAlarm(view.alarm());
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
        client.ping();
    }

    @Override
    public void close() {
        client.close();
    }
}
