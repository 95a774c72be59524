package dev.lockstep.metrics;

import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.unix.SocketOwner;
import io.prometheus.metrics.expositionformats.ExpositionFormatWriter;
import io.prometheus.metrics.expositionformats.OpenMetricsTextFormatWriter;
import io.prometheus.metrics.expositionformats.PrometheusTextFormatWriter;
import io.prometheus.metrics.instrumentation.jvm.JvmMetrics;
import io.prometheus.metrics.model.registry.PrometheusRegistry;
import io.prometheus.metrics.model.snapshots.MetricSnapshots;
import java.io.ByteArrayOutputStream;
import java.io.Closeable;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.Inet4Address;
import java.net.Inet6Address;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The read-only HTTP endpoint of a server: `/metrics`, `/healthz` and the status page at `/`.
public final class MetricsServer implements Closeable {
    private static final Logger LOG = LoggerFactory.getLogger(MetricsServer.class);

    /// System properties that limit the JDK's HTTP server, which is unlimited by default.
    private static final String CONNECTIONS = "jdk.httpserver.maxConnections";

    private static final String REQUEST_SECONDS = "sun.net.httpserver.maxReqTime";

    private final List<Listener> listeners;
    private final ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor();
    private final PrometheusRegistry process = new PrometheusRegistry();
    private final ServerState server;
    private final boolean isPrivate;
    private final FailureLog admission = FailureLog.ofAdmission();

    private record Listener(HttpServer http) implements Closeable {
        int port() {
            return http.getAddress().getPort();
        }

        @Override
        public void close() {
            http.stop(0);
        }
    }

    private record Response(int status, String type, String body) {
        static Response ok(String type, String body) {
            return new Response(HttpURLConnection.HTTP_OK, type, body);
        }

        static Response text(int status, String message) {
            return new Response(status, "text/plain; charset=utf-8", message + "\n");
        }
    }

    @FunctionalInterface
    private interface Handler {
        Response handle(HttpExchange request) throws IOException, InterruptedException;
    }

    /// Starts listening on all addresses of a host.
    ///
    /// @param monitor queried for each request
    /// @param isPrivate whether only this process's user and root are admitted
    public MetricsServer(Address.Tcp address, Queries monitor, boolean isPrivate) throws IOException {
        this.isPrivate = isPrivate;
        server = new ServerState(monitor);
        System.setProperty(CONNECTIONS, System.getProperty(CONNECTIONS, "64"));
        System.setProperty(REQUEST_SECONDS, System.getProperty(REQUEST_SECONDS, "10"));
        JvmMetrics.builder().register(process);
        listeners = IpFamilies.BOTH.bind(address, this::listen, Listener::port);
    }

    private Listener listen(InetSocketAddress address) throws IOException {
        HttpServer http = HttpServer.create(withOwnFamily(address), 0);
        http.setExecutor(threads);
        route(http, "/metrics", this::metrics);
        route(http, "/healthz", this::health);
        route(http, "/", this::page);
        http.start();
        return new Listener(http);
    }

    /// The JDK's server opens an IPv6 socket, on which it turns `0.0.0.0` into `::`. Bound to `::ffff:0.0.0.0`, that
    /// socket accepts only IPv4.
    private static InetSocketAddress withOwnFamily(InetSocketAddress address) throws IOException {
        if (address.getAddress() instanceof Inet4Address host && host.isAnyLocalAddress() && IpFamilies.hasIpv6()) {
            byte[] mapped = HexFormat.of().parseHex("00000000000000000000ffff00000000");
            return new InetSocketAddress(Inet6Address.getByAddress(null, mapped, 0), address.getPort());
        }
        return address;
    }

    /// Returns the bound address, with the actual port.
    public InetSocketAddress address() {
        return listeners.getFirst().http.getAddress();
    }

    private void route(HttpServer http, String path, Handler handler) {
        var _ = http.createContext(path, request -> {
            try (request) {
                Response response = respond(handler, request);
                Headers headers = request.getResponseHeaders();
                headers.set("Content-Type", response.type());
                headers.set("Cache-Control", "no-store");
                headers.set("X-Content-Type-Options", "nosniff");
                headers.set("Content-Security-Policy", "default-src 'self'");
                byte[] body = response.body().getBytes(StandardCharsets.UTF_8);
                boolean isHead = request.getRequestMethod().equals("HEAD");
                request.sendResponseHeaders(response.status(), isHead ? -1 : body.length);
                if (!isHead) {
                    request.getResponseBody().write(body);
                }
            }
        });
    }

    private Response respond(Handler handler, HttpExchange request) {
        if (isPrivate && !SocketOwner.isOwnUserOrRoot(request.getRemoteAddress(), request.getLocalAddress())) {
            String rejection = ("rejected an HTTP client: --metrics without a host admits only the server's user and"
                            + " root. To admit every user of this host, pass --metrics 127.0.0.1:%d")
                    .formatted(request.getLocalAddress().getPort());
            admission.warn(MetricsServer.class, rejection);
            return Response.text(HttpURLConnection.HTTP_FORBIDDEN, rejection);
        }
        try {
            return handler.handle(request);
        } catch (IOException e) {
            return Response.text(HttpURLConnection.HTTP_UNAVAILABLE, String.valueOf(e.getMessage()));
        } catch (InterruptedException _) {
            return Response.text(HttpURLConnection.HTTP_UNAVAILABLE, "the server is shutting down");
        } catch (RuntimeException e) {
            LOG.error("cannot serve {}", request.getHttpContext().getPath(), e);
            return Response.text(HttpURLConnection.HTTP_INTERNAL_ERROR, "internal error: " + e);
        }
    }

    private Response metrics(HttpExchange request) throws IOException, InterruptedException {
        MetricSnapshots.Builder all = MetricSnapshots.builder();
        new MonitorMetrics(server).collect().forEach(all::metricSnapshot);
        process.scrape().forEach(all::metricSnapshot);
        ExpositionFormatWriter format = OpenMetricsTextFormatWriter.create();
        if (!format.accepts(request.getRequestHeaders().getFirst("Accept"))) {
            format = PrometheusTextFormatWriter.create();
        }
        ByteArrayOutputStream text = new ByteArrayOutputStream();
        format.write(text, all.build());
        return Response.ok(format.getContentType(), text.toString(StandardCharsets.UTF_8));
    }

    private Response health(HttpExchange request) throws IOException, InterruptedException {
        boolean primary = ("&" + request.getRequestURI().getQuery()).matches(".*&primary([=&].*)?");
        List<String> problems = primary ? server.reasonsNotPrimary() : server.failures();
        return problems.isEmpty()
                ? Response.text(HttpURLConnection.HTTP_OK, "ok")
                : Response.text(HttpURLConnection.HTTP_UNAVAILABLE, String.join("\n", problems));
    }

    private Response page(HttpExchange request) throws IOException, InterruptedException {
        StatusPage.Content file = new StatusPage(server).get(request.getRequestURI());
        return file == null
                ? Response.text(HttpURLConnection.HTTP_NOT_FOUND, "not found")
                : Response.ok(file.type() + "; charset=utf-8", file.text());
    }

    /// Stops listening and waits for the requests in progress.
    @Override
    public void close() {
        listeners.forEach(Listener::close);
        threads.close();
    }
}
