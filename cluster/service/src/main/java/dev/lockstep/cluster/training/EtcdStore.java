package dev.lockstep.cluster.training;

import dev.lockstep.colo.arbiter.Etcd;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.function.Consumer;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// etcd's keys and leases in memory, behind the `kv` and `lease` methods of its JSON gateway.
///
/// It has no clock, so its owner revokes the leases that expire. It keeps no past revisions. Like the gateway, it
/// writes numbers as strings and omits members that have their default value. Not thread-safe.
public class EtcdStore {
    private static final int OPERATIONS_MAX = 128;
    private static final int REQUEST_BYTES_MAX = 3 << 19;

    /// The keys that one revision has written, or deleted if the entry is empty.
    public record Change(long revision, SortedMap<String, Optional<Etcd.Entry>> keys) {}

    protected record Value(Etcd.Entry entry, long created, long version, long lease) {}

    private final Consumer<Change> listener;
    protected final NavigableMap<String, Value> values = new TreeMap<>();

    /// The time to live of each lease, in seconds.
    protected final SortedMap<Long, Long> leases = new TreeMap<>();

    /// The changes of the request in progress.
    private SortedMap<String, Optional<Etcd.Entry>> changed = new TreeMap<>();

    protected long revision = 1;
    private long lastLease;

    /// Whether the alarm NOSPACE is active, under which only reads, deletions and renewals succeed.
    protected boolean full;

    /// @param listener receives each revision
    public EtcdStore(Consumer<Change> listener) {
        this.listener = listener;
    }

    /// Executes the method at `/v3/METHOD`, entirely or not at all.
    ///
    /// @throws IOException with etcd's message, if etcd would reject the request
    /// @throws UnsupportedOperationException if the request needs a real etcd
    public ObjectNode call(String method, JsonNode request) throws IOException {
        ObjectNode response = switch (method) {
            case "kv/range" -> range(request);
            case "kv/put" -> {
                checkPuts(List.of(request));
                yield put(request);
            }
            case "kv/deleterange" -> delete(request);
            case "kv/txn" -> transaction(request);
            case "lease/grant" -> grant(request.path("TTL").asLong());
            case "lease/keepalive" -> lease(request.path("ID").asLong());
            case "lease/revoke" -> revoke(request.path("ID").asLong());
            default -> throw new UnsupportedOperationException(method + " needs a real etcd");
        };
        commit();
        response.putObject("header").put("cluster_id", "1").put("revision", Long.toString(revision));
        return method.equals("lease/keepalive") ? Json.object().set("result", response) : response;
    }

    private void commit() {
        if (!changed.isEmpty()) {
            Change change = new Change(++revision, changed);
            changed = new TreeMap<>();
            listener.accept(change);
        }
    }

    private SortedMap<String, Value> select(JsonNode request) throws IOException {
        String first = Etcd.decode(request.path("key"));
        return values.subMap(first, request.has("range_end") ? Etcd.decode(request.path("range_end")) : first + '\0');
    }

    private ObjectNode range(JsonNode request) throws IOException {
        if (request.path("revision").asLong(revision) != revision) {
            throw new IOException("etcdserver: mvcc: required revision has been compacted");
        }
        ObjectNode response = Json.object();
        SortedMap<String, Value> selected = select(request);
        long limit = request.path("limit").asLong(Long.MAX_VALUE);
        for (Map.Entry<String, Value> each : selected.entrySet()) {
            Value value = each.getValue();
            if (value.entry().revision() < request.path("min_mod_revision").asLong()) {
                continue;
            }
            if (response.path("kvs").size() == limit) {
                response.put("more", true);
                break;
            }
            ObjectNode entry = response.withArrayProperty("kvs").addObject().put("key", Etcd.encode(each.getKey()));
            putNumber(entry, "create_revision", value.created());
            putNumber(entry, "mod_revision", value.entry().revision());
            putNumber(entry, "version", value.version());
            putNumber(entry, "lease", value.lease());
            if (!request.path("keys_only").asBoolean() && !value.entry().value().isEmpty()) {
                entry.put("value", Etcd.encode(value.entry().value()));
            }
        }
        return putNumber(response, "count", selected.size());
    }

    private static ObjectNode putNumber(ObjectNode object, String name, long number) {
        return number == 0 ? object : object.put(name, Long.toString(number));
    }

    private void checkPuts(List<JsonNode> puts) throws IOException {
        Set<String> keys = new HashSet<>();
        long base64Chars = 0;
        for (JsonNode put : puts) {
            requireSpace();
            if (!keys.add(put.path("key").asString())) {
                throw new IOException("etcdserver: duplicate key given in txn request");
            }
            if (put.path("lease").asLong() != 0) {
                requireLease(put.path("lease").asLong());
            }
            base64Chars += put.path("value").asString().length();
        }
        if (base64Chars / 4 * 3 > REQUEST_BYTES_MAX) {
            throw new IOException("etcdserver: request is too large");
        }
    }

    private void requireSpace() throws IOException {
        if (full) {
            throw new IOException("etcdserver: mvcc: database space exceeded");
        }
    }

    private void requireLease(long id) throws IOException {
        if (!leases.containsKey(id)) {
            throw new IOException("etcdserver: requested lease not found");
        }
    }

    private ObjectNode put(JsonNode request) throws IOException {
        String key = Etcd.decode(request.path("key"));
        Etcd.Entry entry = new Etcd.Entry(Etcd.decode(request.path("value")), revision + 1);
        long lease = request.path("lease").asLong();
        values.merge(
                key,
                new Value(entry, entry.revision(), 1, lease),
                (old, _) -> new Value(entry, old.created(), old.version() + 1, lease));
        changed.put(key, Optional.of(entry));
        return Json.object();
    }

    private ObjectNode delete(JsonNode request) throws IOException {
        List<String> keys = List.copyOf(select(request).keySet());
        keys.forEach(this::remove);
        return putNumber(Json.object(), "deleted", keys.size());
    }

    private void remove(String key) {
        values.remove(key);
        changed.put(key, Optional.empty());
    }

    /// etcd evaluates all conditions, also those of nested transactions, before the first operation.
    private ObjectNode transaction(JsonNode request) throws IOException {
        List<Boolean> outcomes = new ArrayList<>();
        List<JsonNode> puts = new ArrayList<>();
        decide(request, OPERATIONS_MAX, outcomes, puts);
        checkPuts(puts);
        return execute(request, outcomes.iterator());
    }

    private void decide(JsonNode transaction, int operationsMax, List<Boolean> outcomes, List<JsonNode> puts)
            throws IOException {
        int operations = Math.max(
                transaction.path("compare").size(),
                Math.max(
                        transaction.path("success").size(),
                        transaction.path("failure").size()));
        if (operations > operationsMax) {
            throw new IOException("etcdserver: too many operations in txn request");
        }
        boolean succeeded = true;
        for (JsonNode condition : transaction.path("compare")) {
            succeeded &= holds(condition);
        }
        outcomes.add(succeeded);
        for (JsonNode operation : transaction.path(succeeded ? "success" : "failure")) {
            if (operation.has("requestTxn")) {
                decide(operation.path("requestTxn"), operationsMax - operations, outcomes, puts);
            } else if (operation.has("requestPut")) {
                puts.add(operation.path("requestPut"));
            }
        }
    }

    private ObjectNode execute(JsonNode transaction, Iterator<Boolean> outcomes) throws IOException {
        boolean succeeded = outcomes.next();
        ObjectNode response = succeeded ? Json.object().put("succeeded", true) : Json.object();
        for (JsonNode operation : transaction.path(succeeded ? "success" : "failure")) {
            String kind = operation.propertyNames().iterator().next();
            JsonNode request = operation.path(kind);
            ObjectNode result = response.withArrayProperty("responses").addObject();
            switch (kind) {
                case "requestRange" -> result.set("response_range", range(request));
                case "requestPut" -> result.set("response_put", put(request));
                case "requestDeleteRange" -> result.set("response_delete_range", delete(request));
                case "requestTxn" -> result.set("response_txn", execute(request, outcomes));
                default -> throw new UnsupportedOperationException(kind + " needs a real etcd");
            }
        }
        return response;
    }

    private boolean holds(JsonNode condition) throws IOException {
        Value value = values.get(Etcd.decode(condition.path("key")));
        String target = condition.path("target").asString();
        if (value == null && target.equals("VALUE")) {
            return false;
        }
        Value found = value == null ? new Value(new Etcd.Entry("", 0), 0, 0, 0) : value;
        int order = switch (target) {
            case "VALUE" -> found.entry().value().compareTo(Etcd.decode(condition.path("value")));
            case "VERSION" ->
                Long.compare(found.version(), condition.path("version").asLong());
            case "MOD" ->
                Long.compare(
                        found.entry().revision(), condition.path("modRevision").asLong());
            default -> throw new UnsupportedOperationException(condition + " needs a real etcd");
        };
        return switch (condition.path("result").asString("EQUAL")) {
            case "EQUAL" -> order == 0;
            case "GREATER" -> order > 0;
            default -> throw new UnsupportedOperationException(condition + " needs a real etcd");
        };
    }

    private ObjectNode grant(long seconds) throws IOException {
        requireSpace();
        leases.put(++lastLease, seconds);
        return lease(lastLease);
    }

    private ObjectNode lease(long id) {
        return putNumber(putNumber(Json.object(), "ID", id), "TTL", leases.getOrDefault(id, 0L));
    }

    private ObjectNode revoke(long id) throws IOException {
        requireLease(id);
        expire(id);
        return Json.object();
    }

    /// Ends a lease, if it exists, and deletes its keys.
    public void expire(long id) {
        leases.remove(id);
        values.entrySet().stream()
                .filter(it -> it.getValue().lease() == id)
                .map(Map.Entry::getKey)
                .toList()
                .forEach(this::remove);
        commit();
    }
}
