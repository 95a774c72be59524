package dev.lockstep.colo.arbiter;

import dev.lockstep.block.file.IoPool;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.ReloadedFiles;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.URI;
import java.net.URISyntaxException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Path;
import java.time.Duration;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Optional;
import java.util.SequencedSet;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The connections to an etcd, the login, and the members' addresses. Several [Etcd] clients may share them.
/// Thread-safe.
final class EtcdSession implements AutoCloseable {
    static final int RESPONSE_BYTES_MAX = 16 << 20;
    private static final int ERROR_CHARS_MAX = 200;
    private static final int OK = 200;
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(3);
    private static final Duration PROBE_INTERVAL = Duration.ofSeconds(30);
    private static final Duration PROBE_TIMEOUT = Duration.ofSeconds(3);

    /// Runs repeatedly on the caller's thread while a response is late, and abandons the request by throwing.
    interface SlowCheck {
        SlowCheck NONE = () -> {};

        void run() throws IOException;
    }

    final MemberProbes probes = new MemberProbes(this::serves, this::prefer);

    private final ArbiterOptions options;
    private final EtcdLogin login = new EtcdLogin();
    private final AtomicLong probeDueNanos = new AtomicLong(System.nanoTime());

    /// Replaced only when the certificates change. A replaced client completes its requests, and ends when it is
    /// garbage.
    private final ReloadedFiles<HttpClient> http;

    private volatile @Nullable HttpClient newest;
    private volatile boolean closed;

    /// The addresses that replace the configured ones; empty if there are none.
    private volatile List<Address> updated = List.of();

    /// The member that is tried first.
    private volatile Address preferred;

    /// @throws IOException if the certificates cannot be read, or cannot be valid for a member's name
    EtcdSession(ArbiterOptions options) throws IOException {
        this.options = options;
        preferred = options.members().getFirst();
        Path certificates = options.certificates();
        for (Address member : options.members()) {
            if (certificates != null && !isUriAuthority(member)) {
                throw new IOException(("cannot verify the TLS certificate of etcd member %s: a host name may contain"
                                + " only letters, digits, '-' and '.'. Give its IP address or another name in --arbiter")
                        .formatted(member));
            }
        }
        http = new ReloadedFiles<>(
                certificates == null
                        ? List.of()
                        : Stream.of("ca-cert.pem", "ca-crl.pem", "client-cert.pem", "client-key.pem")
                                .map(certificates::resolve)
                                .toList(),
                this::newHttpClient);
        HttpClient _ = http.current();
    }

    /// The client uses platform threads. Virtual ones would queue behind the work of all volumes, and
    /// requests to a healthy etcd would time out.
    private HttpClient newHttpClient() throws IOException {
        HttpClient.Builder builder = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1)
                .connectTimeout(CONNECT_TIMEOUT)
                .executor(IoPool::start);
        Path certificates = options.certificates();
        HttpClient client = certificates == null
                ? builder.build()
                : builder.sslContext(TlsCredentials.context(certificates)).build();
        newest = client;
        return client;
    }

    HttpClient client() throws IOException {
        if (closed) {
            throw new IOException("the client is closed");
        }
        return http.current();
    }

    void updateMembers(List<Address> members) {
        updated = List.copyOf(members);
    }

    /// Returns the present addresses of the members.
    List<Address> members() {
        List<Address> known = updated;
        return known.isEmpty() ? options.members() : known;
    }

    /// Returns every address at which a member may be, in the order in which to try them.
    SequencedSet<Address> candidates() {
        SequencedSet<Address> members = new LinkedHashSet<>(List.of(preferred));
        members.addAll(updated);
        members.addAll(options.members());
        return members;
    }

    void prefer(Address member) {
        preferred = member;
    }

    Address preferred() {
        return preferred;
    }

    /// Returns whether a member serves a linearizable read.
    boolean serves(Address member) {
        ObjectNode range = Json.object().put("key", Etcd.encode(SharedEtcd.PREFIX));
        try {
            long _ = Etcd.revision(json(call(member, "kv/range", range, PROBE_TIMEOUT, SlowCheck.NONE)));
            return true;
        } catch (IOException | InterruptedException | IllegalArgumentException | JacksonException _) {
            return false;
        }
    }

    /// Returns the first configured member, at most once in 30 s, if it is still a member and another one is in use.
    Optional<Address> takeDueProbe() {
        Address first = options.members().getFirst();
        long due = probeDueNanos.get();
        long now = System.nanoTime();
        boolean isDue = !first.equals(preferred) && now - due >= 0 && members().contains(first);
        return isDue && probeDueNanos.compareAndSet(due, now + PROBE_INTERVAL.toNanos())
                ? Optional.of(first)
                : Optional.empty();
    }

    /// Calls the method at `/v3/METHOD`. If the token is rejected, it obtains another and repeats the call.
    ///
    /// @param timeout the limit for one request, from connecting to the last byte of the response
    HttpResponse<String> call(Address member, String method, ObjectNode request, Duration timeout, SlowCheck check)
            throws IOException, InterruptedException {
        String token = login.token();
        HttpResponse<String> response = send(post(member, method, request, token), timeout, check);
        Path password = options.password();
        if (password == null || !EtcdLogin.isNeeded(response, token)) {
            return response;
        }
        String renewed = login.renew(token, member, () -> logIn(member, password));
        return send(post(member, method, request, renewed), timeout, check);
    }

    private String logIn(Address member, Path password) throws IOException, InterruptedException {
        ObjectNode user = Json.object()
                .put("name", options.user())
                .put("password", TextFile.strip(TextFile.read(password).text()));
        return json(send(post(member, "auth/authenticate", user, ""), EtcdLogin.TIMEOUT, SlowCheck.NONE))
                .path("token")
                .asString();
    }

    /// Reads a path that needs no login, such as `metrics`.
    HttpResponse<String> get(Address member, String path, Duration timeout) throws IOException, InterruptedException {
        return send(HttpRequest.newBuilder(uri(member, path)), timeout, SlowCheck.NONE);
    }

    /// Opens a watch on a member.
    InputStream watch(Address member, ObjectNode request) throws IOException, InterruptedException {
        HttpRequest watch = post(member, "watch", request, login.token())
                // A member that has lost its leader then ends the stream.
                .header("Grpc-Metadata-Hasleader", "true")
                .build();
        return client().send(watch, BodyHandlers.ofInputStream()).body();
    }

    private HttpRequest.Builder post(Address member, String method, ObjectNode request, String token)
            throws IOException {
        HttpRequest.Builder builder = HttpRequest.newBuilder(uri(member, "v3/" + method))
                .POST(HttpRequest.BodyPublishers.ofString(Json.text(request)));
        return token.isEmpty() ? builder : builder.header("Authorization", token);
    }

    private HttpResponse<String> send(HttpRequest.Builder request, Duration timeout, SlowCheck check)
            throws IOException, InterruptedException {
        // HttpRequest's own time-out ends with the headers and does not cover the body.
        // `sendAsync` completes in the common pool, which has one thread on two cores and may be busy with other work.
        HttpClient client = client();
        HttpRequest built = request.build();
        FutureTask<HttpResponse<String>> response = new FutureTask<>(
                () -> client.send(built, BodyHandlers.limiting(BodyHandlers.ofString(), RESPONSE_BYTES_MAX)));
        IoPool.start(response);
        long deadline = System.nanoTime() + timeout.toNanos();
        try {
            for (Duration wait = MemberProbes.DELAY;
                    !check.equals(SlowCheck.NONE) && deadline - System.nanoTime() > wait.toNanos();
                    wait = MemberProbes.CHECK_INTERVAL) {
                try {
                    return response.get(wait.toNanos(), TimeUnit.NANOSECONDS);
                } catch (TimeoutException _) {
                    check.run();
                }
            }
            return response.get(deadline - System.nanoTime(), TimeUnit.NANOSECONDS);
        } catch (ExecutionException e) {
            throw e.getCause() instanceof IOException cause ? cause : new IOException(e.getCause());
        } catch (TimeoutException e) {
            throw new IOException("no response within %d s".formatted(timeout.toSeconds()), e);
        } finally {
            response.cancel(true);
        }
    }

    /// [URI] rejects some names that resolve, such as `etcd_1`. Those are resolved here, for each request.
    private URI uri(Address member, String path) throws IOException {
        Address target = member;
        if (member instanceof Address.Tcp(String host, int port) && !isUriAuthority(member)) {
            target = new Address.Tcp(InetAddress.getByName(host).getHostAddress(), port);
        }
        return URI.create("%s://%s/%s".formatted(options.certificates() == null ? "http" : "https", target, path));
    }

    private static boolean isUriAuthority(Address member) {
        try {
            return new URI("http://" + member).getHost() != null;
        } catch (URISyntaxException _) {
            return false;
        }
    }

    /// Parses the body of a successful response.
    static JsonNode json(HttpResponse<String> response) throws IOException {
        return Json.parse(text(response));
    }

    /// Returns the body of a successful response.
    ///
    /// @throws IOException with etcd's message, if the request has failed
    static String text(HttpResponse<String> response) throws IOException {
        if (response.statusCode() == OK) {
            return response.body();
        }
        String text = response.body().strip();
        String message = text.startsWith("{")
                ? Json.parse(text).path("message").asString("")
                : text.lines().findFirst().orElse("");
        throw new IOException(
                message.isEmpty()
                        ? "HTTP status " + response.statusCode()
                        : message.substring(0, Math.min(message.length(), ERROR_CHARS_MAX)));
    }

    @Override
    public void close() {
        closed = true;
        HttpClient client = newest;
        if (client != null) {
            client.shutdownNow();
        }
    }
}
