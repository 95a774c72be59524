package dev.lockstep.colo.arbiter;

import dev.lockstep.block.file.IoPool;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Collection;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Sends the transactions of different volumes as nested transactions of one request.
///
/// One request is in flight at a time, and the next carries all that have arrived meanwhile. When all volumes of a host
/// fail over, etcd therefore commits a few times instead of once for each. Thread-safe.
final class TransactionBatcher {
    /// By default, etcd accepts 128 operations in a transaction, including those of a nested one.
    private static final int BATCH_MAX = 64;

    /// A transaction or a read. Its outcome is set before `done` is released.
    private static final class Pending {
        /// Operations with equal subjects go into different batches.
        final Object subject;

        final ObjectNode operation;
        final CountDownLatch done = new CountDownLatch(1);
        JsonNode response = Json.object();
        JsonNode header = Json.object();

        @Nullable
        Throwable failure;

        Pending(Object subject, ObjectNode operation) {
            this.subject = subject;
            this.operation = operation;
        }
    }

    private final Etcd etcd;
    private final Queue<Pending> queue = new ConcurrentLinkedQueue<>();

    /// The transactions that are queued or in flight. The caller that raises it from 0 starts the sender.
    private final AtomicInteger backlog = new AtomicInteger();

    TransactionBatcher(Etcd etcd) {
        this.etcd = etcd;
    }

    /// Runs a transaction on the keys of one volume, and returns its response.
    ///
    /// @throws IOException if the outcome is unknown
    JsonNode run(Nonce volume, ObjectNode transaction) throws IOException, InterruptedException {
        return run(new Pending(volume, Json.object().set("requestTxn", transaction)), "response_txn");
    }

    private JsonNode run(Pending pending, String responseName) throws IOException, InterruptedException {
        queue.add(pending);
        if (backlog.getAndIncrement() == 0) {
            // A virtual thread would queue behind the work of all volumes after each request.
            IoPool.start(this::sendAll);
        }
        pending.done.await();
        if (pending.failure != null) {
            throw new IOException(pending.failure.getMessage(), pending.failure);
        }
        JsonNode response = pending.response.path(responseName);
        // Only the outer header has the cluster's ID.
        return response instanceof ObjectNode nested ? nested.set("header", pending.header) : response;
    }

    /// Runs a linearizable range request as part of the next batch, and returns its response.
    JsonNode read(ObjectNode range) throws IOException, InterruptedException {
        return run(new Pending(new Object(), Json.object().set("requestRange", range)), "response_range");
    }

    private void sendAll() {
        for (int left = backlog.get(); left > 0; ) {
            // etcd rejects a request that writes a key twice.
            Map<Object, Pending> batch = new LinkedHashMap<>();
            int wanted = Math.min(left, BATCH_MAX);
            queue.removeIf(it -> batch.size() < wanted && batch.putIfAbsent(it.subject, it) == null);
            try {
                send(batch.values());
            } catch (IOException | InterruptedException | RuntimeException | Error e) {
                batch.values().forEach(it -> it.failure = e);
            }
            batch.values().forEach(it -> it.done.countDown());
            left = backlog.addAndGet(-batch.size());
        }
    }

    private void send(Collection<Pending> batch) throws IOException, InterruptedException {
        ObjectNode request = Json.object();
        ArrayNode operations = request.putArray("success");
        batch.forEach(it -> operations.add(it.operation));
        JsonNode reply = etcd.call("kv/txn", request);
        JsonNode responses = reply.path("responses");
        if (responses.size() != batch.size()) {
            throw new IOException(
                    "etcd returned %d results for %d transactions".formatted(responses.size(), batch.size()));
        }
        Iterator<JsonNode> results = responses.iterator();
        for (Pending pending : batch) {
            pending.response = results.next();
            pending.header = reply.path("header");
        }
    }
}
