package dev.lockstep.it;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import dev.lockstep.cluster.simulation.etcd.EtcdStore;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;

/// Serves an [EtcdStore] as etcd's JSON gateway, for the default test tier, which has no etcd.
///
/// That suffices for the members of a volume. Watches are rejected, so the members poll. Leases do not expire, so a
/// pair or a cluster needs a real [Etcd]. One thread handles all requests, which makes them linearizable.
public final class MemoryEtcd implements AutoCloseable {
    private static final int OK = 200;
    private static final int BAD_REQUEST = 400;

    private final HttpServer server;

    private final EtcdStore store = new EtcdStore();

    public MemoryEtcd() throws IOException {
        server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
        server.createContext("/", this::handle);
        server.start();
    }

    public ArbiterOptions arbiterOptions() {
        return ArbiterOptions.parse("etcd://127.0.0.1:" + server.getAddress().getPort(), null, null, null);
    }

    private void handle(HttpExchange exchange) throws IOException {
        try (exchange) {
            JsonNode request = Json.parse(new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8));
            String method = exchange.getRequestURI().getPath().substring("/v3/".length());
            try {
                respond(
                        exchange,
                        OK,
                        method.equals("maintenance/status") ? Json.object() : store.call(method, request));
            } catch (IOException | UnsupportedOperationException e) {
                respond(exchange, BAD_REQUEST, Json.object().put("message", e.getMessage()));
            }
        }
    }

    private void respond(HttpExchange exchange, int status, ObjectNode response) throws IOException {
        byte[] body = Json.text(response).getBytes(StandardCharsets.UTF_8);
        exchange.sendResponseHeaders(status, body.length);
        exchange.getResponseBody().write(body);
    }

    @Override
    public void close() {
        server.stop(0);
    }
}
