package dev.lockstep.it;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.NavigableMap;
import java.util.TreeMap;

/// Serves the reads and transactions of etcd's JSON gateway from memory, for the default test tier, which has no etcd.
///
/// That suffices for the members of a volume. Watches are rejected, so the members poll. Leases are rejected too, so a
/// pair or a cluster needs a real [Etcd]. One thread handles all requests, which makes them linearizable.
final class MemoryEtcd implements AutoCloseable {
    private static final int OK = 200;
    private static final int NOT_IMPLEMENTED = 501;

    private final HttpServer server;

    /// The entries as the gateway returns them, by their decoded keys.
    private final NavigableMap<String, JsonNode> entries = new TreeMap<>();

    private long revision = 1;

    MemoryEtcd() throws IOException {
        server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
        server.createContext("/", this::handle);
        server.start();
    }

    ArbiterOptions arbiterOptions() {
        return ArbiterOptions.parse("etcd://127.0.0.1:" + server.getAddress().getPort(), null, null, null);
    }

    private void handle(HttpExchange exchange) throws IOException {
        try (exchange) {
            JsonNode request = Json.parse(new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8));
            try {
                respond(exchange, OK, call(exchange.getRequestURI().getPath(), request));
            } catch (IllegalArgumentException e) {
                respond(exchange, NOT_IMPLEMENTED, Json.object().put("message", e.getMessage()));
            }
        }
    }

    private void respond(HttpExchange exchange, int status, ObjectNode response) throws IOException {
        response.putObject("header").put("cluster_id", "1").put("revision", revision);
        byte[] body = Json.text(response).getBytes(StandardCharsets.UTF_8);
        exchange.sendResponseHeaders(status, body.length);
        exchange.getResponseBody().write(body);
    }

    private ObjectNode call(String path, JsonNode request) {
        return switch (path) {
            case "/v3/kv/range" -> range(request);
            case "/v3/kv/txn" -> transaction(request);
            case "/v3/maintenance/status" -> Json.object();
            default -> throw unsupported(path);
        };
    }

    private ObjectNode range(JsonNode request) {
        String first = decode(request.path("key"));
        String end = request.has("range_end") ? decode(request.path("range_end")) : first + '\0';
        ObjectNode response = Json.object();
        entries.subMap(first, end)
                .values()
                .forEach(entry -> response.withArray("kvs").add(entry));
        return response;
    }

    private ObjectNode transaction(JsonNode request) {
        boolean succeeded = request.path("compare").valueStream().allMatch(this::holds);
        ObjectNode response = Json.object().put("succeeded", succeeded);
        for (JsonNode operation : request.path(succeeded ? "success" : "failure")) {
            String kind = operation.fieldNames().next();
            ObjectNode result = response.withArray("responses").addObject();
            switch (kind) {
                case "requestRange" -> result.set("response_range", range(operation.path(kind)));
                case "requestTxn" -> result.set("response_txn", transaction(operation.path(kind)));
                case "requestPut" -> put(operation.path(kind));
                default -> throw unsupported(kind);
            }
        }
        return response;
    }

    private boolean holds(JsonNode condition) {
        JsonNode entry = entry(condition);
        return switch (condition.path("target").asText()) {
            case "VALUE" -> entry.path("value").equals(condition.path("value"));
            case "VERSION" ->
                entry.path("version").asLong() == condition.path("version").asLong();
            case "MOD" ->
                entry.path("mod_revision").asLong()
                        == condition.path("modRevision").asLong();
            default -> throw unsupported(condition.toString());
        };
    }

    private void put(JsonNode request) {
        ObjectNode entry = request.deepCopy();
        entry.put("mod_revision", ++revision)
                .put("version", entry(request).path("version").asLong() + 1);
        entries.put(decode(request.path("key")), entry);
    }

    /// Returns the entry of the key that a request names; an empty object if there is none.
    private JsonNode entry(JsonNode request) {
        return entries.getOrDefault(decode(request.path("key")), Json.object());
    }

    private static String decode(JsonNode base64) {
        return new String(Base64.getDecoder().decode(base64.asText()), StandardCharsets.UTF_8);
    }

    private static IllegalArgumentException unsupported(String feature) {
        return new IllegalArgumentException(feature + " needs a real etcd");
    }

    @Override
    public void close() {
        server.stop(0);
    }
}
