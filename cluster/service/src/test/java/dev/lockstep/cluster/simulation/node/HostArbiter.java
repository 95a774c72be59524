package dev.lockstep.cluster.simulation.node;

import dev.lockstep.colo.arbiter.Etcd;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.arbiter.MembershipKeys;
import dev.lockstep.colo.arbiter.StoreIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Notifier;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The use of etcd by the nodes of one host: the membership records, and the identity of the store.
final class HostArbiter extends MembershipKeys implements StoreIdentity {
    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(1);
    private static final int POLL_HEARTBEATS = 5;

    /// A record is read and posted again after this many polls, even if etcd has not changed.
    private static final int REPORT_POLLS = 10;

    private final SimulatedNodes host;
    private final EtcdClient etcd;
    private final Notifier wake = new Notifier();
    private String storeId = "";
    private long revision;
    private boolean due;

    /// Why etcd cannot be used; null if it can.
    @Nullable
    String fault;

    HostArbiter(SimulatedNodes host, EtcdClient etcd) {
        this.host = host;
        this.etcd = etcd.withTimeout(REQUEST_TIMEOUT);
    }

    @Override
    protected JsonNode read(ObjectNode range) throws IOException, InterruptedException {
        return etcd.call("kv/range", range);
    }

    @Override
    protected JsonNode transact(Nonce volume, ObjectNode transaction) throws IOException, InterruptedException {
        return etcd.call("kv/txn", transaction);
    }

    @Override
    public String storeId() {
        return storeId;
    }

    @Override
    public String readStoreId() throws IOException, InterruptedException {
        JsonNode found = read(storeKey());
        if (found.path("kvs").isEmpty()) {
            ObjectNode create = Json.object();
            create.putArray("compare").add(storeKey().put("target", "VERSION").put("version", 0));
            String value = Etcd.encode(host.fabric.nonce().toString());
            create.putArray("success").addObject().set("requestPut", storeKey().put("value", value));
            JsonNode _ = etcd.call("kv/txn", create);
            found = read(storeKey());
        }
        revision = found.path("header").path("revision").asLong();
        storeId = found.path("header").path("cluster_id").asString() + "/"
                + Etcd.decode(found.path("kvs").path(0).path("value"));
        return storeId;
    }

    private static ObjectNode storeKey() {
        return Json.object().put("key", Etcd.encode("lockstep/store"));
    }

    /// Polls at once, for a replica that has started.
    void pollSoon() {
        due = true;
        wake.signal();
    }

    /// Polls until the host has stopped. The revision stands in for the watch of a real host.
    void run() throws InterruptedException {
        Duration interval = Duration.ofNanos(POLL_HEARTBEATS
                * Timing.heartbeatNanos(host.config.heartbeatTimeout().toNanos()));
        long polledRevision = -1;
        for (int polls = 0; host.isAlive(); polls++) {
            boolean all = wake.await(() -> due, interval) || polls % REPORT_POLLS == 0 || fault != null;
            due = false;
            List<SimulatedReplica> replicas = host.replicas();
            try {
                if (!replicas.isEmpty()) {
                    all |= !storeId.equals(readStoreId()) || revision != polledRevision;
                    polledRevision = revision;
                }
                for (SimulatedReplica replica : replicas) {
                    Optional<DurableRecord> record = replica.node().record();
                    if (record.isPresent() && (all || replica.node().state() != State.RUNNING)) {
                        replica.post(new Event.MembershipRead(
                                membership(record.get().identity().pair())));
                    }
                }
                fault = null;
            } catch (IOException e) {
                fault = e.getMessage() + "; meanwhile the loss of a member makes writes wait";
            }
            replicas.forEach(it -> it.peers.comparison.refresh());
        }
    }
}
