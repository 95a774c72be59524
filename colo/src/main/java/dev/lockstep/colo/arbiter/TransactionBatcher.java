package dev.lockstep.colo.arbiter;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;

/// Sends the transactions of different volumes as nested transactions of one request.
///
/// One request is in flight at a time, and the next carries all that have arrived meanwhile. When all volumes of a host
/// fail over, etcd therefore commits a few times instead of once for each. Thread-safe.
final class TransactionBatcher {
    /// By default, etcd accepts 128 operations in a transaction, including those of a nested one.
    private static final int BATCH_MAX = 64;

    /// A transaction. `sending` guards its outcome.
    private static final class Pending {
        final Nonce volume;
        final ObjectNode transaction;

        @Nullable
        JsonNode response;

        @Nullable
        Exception failure;

        Pending(Nonce volume, ObjectNode transaction) {
            this.volume = volume;
            this.transaction = transaction;
        }
    }

    private final Etcd etcd;
    private final Queue<Pending> queue = new ConcurrentLinkedQueue<>();

    /// Admits one request. It is fair, so the callers of a finished batch return before the next one is sent.
    private final Semaphore sending = new Semaphore(1, true);

    TransactionBatcher(Etcd etcd) {
        this.etcd = etcd;
    }

    /// Runs a transaction on the keys of one volume, and returns whether its conditions held.
    ///
    /// @throws IOException if the outcome is unknown
    boolean run(Nonce volume, ObjectNode transaction) throws IOException, InterruptedException {
        Pending pending = new Pending(volume, transaction);
        queue.add(pending);
        sending.acquire();
        try {
            while (pending.response == null) {
                if (pending.failure != null) {
                    throw new IOException(pending.failure.getMessage(), pending.failure);
                }
                sendBatch();
            }
            return pending.response.path("succeeded").asBoolean();
        } finally {
            sending.release();
        }
    }

    private void sendBatch() throws IOException, InterruptedException {
        // etcd rejects a request that writes a key twice.
        Map<Nonce, Pending> batch = new LinkedHashMap<>();
        queue.removeIf(it -> batch.size() < BATCH_MAX && batch.putIfAbsent(it.volume, it) == null);
        ObjectNode request = Json.object();
        ArrayNode operations = request.putArray("success");
        batch.values().forEach(it -> operations.addObject().set("requestTxn", it.transaction));
        try {
            JsonNode responses = etcd.call("kv/txn", request).path("responses");
            if (responses.size() != batch.size()) {
                throw new IOException(
                        "etcd returned %d results for %d transactions".formatted(responses.size(), batch.size()));
            }
            Iterator<JsonNode> results = responses.iterator();
            batch.values().forEach(it -> it.response = results.next().path("response_txn"));
        } catch (IOException | InterruptedException | RuntimeException e) {
            batch.values().forEach(it -> it.failure = e);
            throw e;
        }
    }
}
