package dev.lockstep.cluster.training;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsParameters;
import com.sun.net.httpserver.HttpsServer;
import dev.lockstep.colo.arbiter.Etcd;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import javax.net.ssl.SSLParameters;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Serves an [EtcdStore] as etcd's JSON gateway, on loopback.
///
/// Leases do not expire, so a pair cannot fail over, and a lost host stays online. One thread handles all requests,
/// which makes them linearizable.
public final class MemoryEtcd implements AutoCloseable {
    private static final int OK = 200;
    private static final int BAD_REQUEST = 400;

    /// An open response that receives the changes of the keys with a prefix.
    private record Watch(HttpExchange exchange, String prefix) {
        /// Sends a change, and returns whether the client is still connected.
        boolean send(EtcdStore.Change change) {
            ObjectNode result = Json.object();
            change.keys().subMap(prefix, prefix + Character.MAX_VALUE).forEach((key, entry) -> {
                ObjectNode event = result.withArrayProperty("events").addObject();
                ObjectNode written =
                        event.putObject("kv").put("key", Etcd.encode(key)).put("mod_revision", change.revision());
                entry.ifPresentOrElse(
                        it -> written.put("value", Etcd.encode(it.value())), () -> event.put("type", "DELETE"));
            });
            try {
                exchange.getResponseBody().write(line(Json.object().set("result", result)));
                exchange.getResponseBody().flush();
                return true;
            } catch (IOException _) {
                exchange.close();
                return false;
            }
        }
    }

    private final HttpServer server;
    private final List<EtcdStore.Change> history = new ArrayList<>();
    private final List<Watch> watches = new ArrayList<>();
    private final EtcdStore store = new EtcdStore(change -> {
        history.add(change);
        watches.removeIf(watch -> !watch.send(change));
    });

    /// @param certificates the directory of a client's certificates, which the server uses too; null for no TLS
    public MemoryEtcd(@Nullable Path certificates) throws IOException {
        server = certificates == null ? HttpServer.create() : createSecureServer(certificates);
        server.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
        server.createContext("/v3/", this::call);
        server.createContext("/v3/watch", this::watch);
        server.start();
    }

    private static HttpServer createSecureServer(Path certificates) throws IOException {
        HttpsServer secure = HttpsServer.create();
        secure.setHttpsConfigurator(new HttpsConfigurator(TlsCredentials.context(certificates)) {
            @Override
            public void configure(HttpsParameters connection) {
                SSLParameters parameters = getSSLContext().getDefaultSSLParameters();
                parameters.setNeedClientAuth(true);
                connection.setSSLParameters(parameters);
            }
        });
        return secure;
    }

    /// Returns the value of `--etcd`.
    public String url() {
        return "etcd://127.0.0.1:" + server.getAddress().getPort();
    }

    private void call(HttpExchange exchange) throws IOException {
        try (exchange) {
            JsonNode request = read(exchange);
            String method = exchange.getRequestURI().getPath().substring("/v3/".length());
            try {
                respond(exchange, OK, method.startsWith("maintenance/") ? Json.object() : store.call(method, request));
            } catch (IOException | UnsupportedOperationException e) {
                respond(exchange, BAD_REQUEST, Json.object().put("message", e.getMessage()));
            }
        }
    }

    private void watch(HttpExchange exchange) throws IOException {
        JsonNode request = read(exchange).path("create_request");
        Watch watch = new Watch(exchange, Etcd.decode(request.path("key")));
        long firstRevision = request.path("start_revision").asLong();
        exchange.sendResponseHeaders(OK, 0);
        if (history.stream().filter(it -> it.revision() >= firstRevision).allMatch(watch::send)) {
            watches.add(watch);
        }
    }

    private static JsonNode read(HttpExchange exchange) throws IOException {
        return Json.parse(new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8));
    }

    private static void respond(HttpExchange exchange, int status, ObjectNode response) throws IOException {
        byte[] body = line(response);
        exchange.sendResponseHeaders(status, body.length);
        exchange.getResponseBody().write(body);
    }

    private static byte[] line(JsonNode message) {
        return (Json.text(message) + "\n").getBytes(StandardCharsets.UTF_8);
    }

    @Override
    public void close() {
        server.stop(0);
    }
}
