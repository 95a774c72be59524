package dev.lockstep.colo.arbiter;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// One node's connection to etcd, for both protocols. Thread-safe.
public final class ArbiterClient implements StoreIdentity, AutoCloseable {
    final SharedEtcd shared;
    private final AtomicBoolean closed = new AtomicBoolean();

    /// Creates a client. It connects at the first request.
    ///
    /// @throws IOException if the certificates cannot be read or used
    public ArbiterClient(ArbiterOptions options) throws IOException {
        shared = SharedEtcd.acquire(options);
        shared.nodes.incrementAndGet();
    }

    /// Checks that etcd is reachable.
    public void ping() throws IOException, InterruptedException {
        if (shared.isShared()) {
            shared.requireHealth(() -> requireNoAlarm(alarm(readStore())));
        } else {
            Etcd.Observed _ = readStore();
        }
    }

    private Etcd.Observed readStore() throws IOException, InterruptedException {
        Etcd.Observed observed = shared.etcd.read(storeKey());
        if (alarm(observed).isEmpty()) {
            String _ = identify(observed.response());
        }
        return observed;
    }

    @Override
    public String storeId() {
        return shared.storeId;
    }

    @Override
    public String readStoreId() throws IOException, InterruptedException {
        return identify(shared.transactions.read(storeKey()));
    }

    private String identify(JsonNode range) throws IOException, InterruptedException {
        JsonNode found = range;
        if (range.path("kvs").isEmpty()) {
            ObjectNode create = Json.object();
            create.putArray("compare").add(storeKey().put("target", "VERSION").put("version", 0));
            create.putArray("success")
                    .addObject()
                    .set(
                            "requestPut",
                            storeKey()
                                    .put("value", Etcd.encode(UUID.randomUUID().toString())));
            JsonNode _ = shared.etcd.call("kv/txn", create);
            found = shared.etcd.call("kv/range", storeKey());
        }
        String id = found.path("header").path("cluster_id").asString() + "/"
                + Etcd.decode(found.path("kvs").path(0).path("value"));
        shared.storeId = id;
        return id;
    }

    private static ObjectNode storeKey() {
        return Json.object().put("key", Etcd.encode("lockstep/store"));
    }

    static Optional<String> alarm(Etcd.Observed observed) {
        return observed.status()
                .path("errors")
                .valueStream()
                .map(JsonNode::asString)
                .filter(error -> error.contains("alarm:"))
                .map(error -> error.substring(error.indexOf("alarm:") + "alarm:".length())
                        .strip())
                .findFirst();
    }

    static void requireNoAlarm(Optional<String> alarm) throws IOException {
        if (alarm.isPresent()) {
            throw new IOException(
                    "etcd rejects writes because of the alarm %s (see `etcdctl alarm list`)".formatted(alarm.get()));
        }
    }

    @Override
    public void close() {
        if (!closed.getAndSet(true)) {
            shared.nodes.decrementAndGet();
            shared.release();
        }
    }
}
