package dev.lockstep.colo.arbiter;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.qmp.Json;
import java.io.BufferedInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.URI;
import java.net.URISyntaxException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Base64;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/// A client for etcd's v3 API through its JSON gateway. Thread-safe.
///
/// Every failure, including a malformed response, is an [IOException].
///
/// @hidden
public final class Etcd implements AutoCloseable {
    private static final int RESPONSE_BYTES_MAX = 16 << 20;
    private static final int PAGE_KEYS = 500;
    private static final int ERROR_CHARS_MAX = 200;
    private static final int OK = 200;
    private static final int FORBIDDEN = 403;

    /// The addresses that [#updateMembers] has set, by the options of the clients that use them.
    private static final Map<ArbiterOptions, List<Address>> UPDATED_MEMBERS = new ConcurrentHashMap<>();

    private final ArbiterOptions options;

    /// The shortest time between two reloads of the certificates. A reload drops all connections, and their new
    /// handshakes would slow an overloaded etcd further.
    private static final long RELOAD_NANOS = Duration.ofSeconds(5).toNanos();

    /// Limit for one request to one member, from connecting to the last byte of the response.
    private final Duration timeout;

    /// Bounds the connections when all volumes of a host fail over at once.
    private final Semaphore calls = new Semaphore(16, true);

    /// The authentication token; empty before the first login.
    private volatile String token = "";

    private volatile HttpClient http;

    /// When `http` was last replaced.
    private volatile long reloadedNanos = System.nanoTime() - RELOAD_NANOS;

    /// The member that responded last.
    private volatile Address preferred;

    /// Set once etcd has denied this user the status of a member, which some versions reserve for root.
    private volatile boolean statusDenied;

    /// A response, and the status that the same member reported directly after it.
    ///
    /// @param status an empty object if this user may not read it
    record Observed(JsonNode response, JsonNode status) {}

    /// The value of a key.
    ///
    /// @param revision the revision at which the key was last written
    public record Entry(String value, long revision) {
        static Entry parse(JsonNode keyValue) throws IOException {
            return new Entry(
                    decode(keyValue.path("value")),
                    keyValue.path("mod_revision").asLong());
        }
    }

    /// The keys with a prefix, at one revision.
    public record Listing(long revision, SortedMap<String, Entry> entries) {}

    private interface MemberCall<T> {
        T call(Address member) throws IOException, InterruptedException;
    }

    /// Creates a client whose requests time out after 1 s on each member.
    public Etcd(ArbiterOptions options) throws IOException {
        this(options, Duration.ofSeconds(1));
    }

    /// Creates a client. It connects at the first request.
    ///
    /// @throws IOException if the certificates cannot be read, or cannot be valid for a member's name
    public Etcd(ArbiterOptions options, Duration timeout) throws IOException {
        this.timeout = timeout;
        this.options = options;
        this.preferred = options.members().getFirst();
        for (Address member : options.members()) {
            if (options.certificates() != null && !isUriAuthority(member)) {
                throw new IOException(("cannot verify the TLS certificate of etcd member %s: a host name may contain"
                                + " only letters, digits, '-' and '.'. Give its IP address or another name in --arbiter")
                        .formatted(member));
            }
        }
        this.http = newHttpClient();
    }

    private HttpClient newHttpClient() throws IOException {
        HttpClient.Builder builder = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1)
                .connectTimeout(timeout)
                .executor(Thread::startVirtualThread);
        Path certificates = options.certificates();
        return certificates == null
                ? builder.build()
                : builder.sslContext(TlsCredentials.context(certificates)).build();
    }

    /// Calls the method at `/v3/METHOD` on one member after the other until one succeeds. A member that
    /// failed to respond may still have executed the request.
    public JsonNode call(String method, ObjectNode request) throws IOException, InterruptedException {
        return onAnyMember(member -> body(send(member, method, request)));
    }

    /// Makes all clients of this process that have these options try other addresses before the configured ones.
    public static void updateMembers(ArbiterOptions options, List<Address> members) {
        UPDATED_MEMBERS.put(options, members);
    }

    /// Returns whether a member responds.
    public boolean responds(Address member) throws InterruptedException {
        try {
            JsonNode _ = status(member);
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    /// Reads all keys with a prefix, linearizably.
    public Listing list(String prefix) throws IOException, InterruptedException {
        SortedMap<String, Entry> entries = new TreeMap<>();
        ObjectNode range = prefixRange(prefix).put("limit", PAGE_KEYS);
        while (true) {
            JsonNode page = call("kv/range", range);
            if (!range.has("revision")) {
                range.put("revision", revision(page));
            }
            int known = entries.size();
            for (JsonNode entry : page.path("kvs")) {
                String key = decode(entry.path("key"));
                entries.put(key, Entry.parse(entry));
                range.put("key", encode(key + '\0'));
            }
            if (!page.path("more").asBoolean() || entries.size() == known) {
                return new Listing(range.path("revision").asLong(), entries);
            }
        }
    }

    /// Returns the range of all keys with a prefix that ends in an ASCII character.
    public static ObjectNode prefixRange(String prefix) {
        int last = prefix.length() - 1;
        String end = prefix.substring(0, last) + (char) (prefix.charAt(last) + 1);
        return Json.object().put("key", encode(prefix)).put("range_end", encode(end));
    }

    /// Returns the cluster's revision at the time of a response.
    public static long revision(JsonNode response) throws IOException {
        if (!response.path("header").has("revision")) {
            throw new IOException("the response is not from an etcd v3 server");
        }
        return response.path("header").path("revision").asLong();
    }

    /// Watches a prefix on the member that responded last, and passes each result to `results`. Blocks until the
    /// stream ends, which it reports as a failure, or until the thread is interrupted.
    void watch(String prefix, long firstRevision, WatchResults results) throws IOException, InterruptedException {
        ObjectNode request = Json.object();
        request.set("create_request", prefixRange(prefix).put("start_revision", firstRevision));
        HttpRequest watch = request(preferred, "watch", request, token)
                // A member that has lost its leader then ends the stream.
                .header("Grpc-Metadata-Hasleader", "true")
                .build();
        try (InputStream stream = new BufferedInputStream(
                http.send(watch, BodyHandlers.ofInputStream()).body())) {
            while (true) {
                JsonNode result = Json.parse(readLine(stream)).path("result");
                if (!result.isObject() || result.path("canceled").asBoolean()) {
                    throw new IOException("etcd ended the watch");
                }
                results.accept(result);
            }
        }
    }

    interface WatchResults {
        void accept(JsonNode result) throws InterruptedException;
    }

    private static String readLine(InputStream stream) throws IOException {
        ByteArrayOutputStream line = new ByteArrayOutputStream();
        for (int next = stream.read(); next != '\n'; next = stream.read()) {
            if (next < 0 || line.size() == RESPONSE_BYTES_MAX) {
                throw new IOException("the watch ended in the middle of a result");
            }
            line.write(next);
        }
        return line.toString(StandardCharsets.UTF_8);
    }

    /// Performs a linearizable range read and then fetches the status of the member that served it. That
    /// member's Raft index therefore covers everything that was committed before the call.
    Observed read(ObjectNode range) throws IOException, InterruptedException {
        return onAnyMember(member -> {
            JsonNode response = body(send(member, "kv/range", range));
            long _ = revision(response);
            return new Observed(response, status(member));
        });
    }

    private JsonNode status(Address member) throws IOException, InterruptedException {
        if (!statusDenied) {
            HttpResponse<String> response = send(member, "maintenance/status", Json.object());
            if (response.statusCode() != FORBIDDEN && !response.body().contains("permission denied")) {
                return body(response);
            }
            statusDenied = true;
        }
        return Json.object();
    }

    private <T> T onAnyMember(MemberCall<T> call) throws IOException, InterruptedException {
        calls.acquire();
        try {
            return tryMembers(call);
        } finally {
            calls.release();
        }
    }

    private <T> T tryMembers(MemberCall<T> call) throws IOException, InterruptedException {
        Set<Address> members = new LinkedHashSet<>(List.of(preferred));
        members.addAll(UPDATED_MEMBERS.getOrDefault(options, List.of()));
        members.addAll(options.members());
        StringJoiner reasons = new StringJoiner("; ");
        for (Address member : members) {
            try {
                T result = call.call(member);
                preferred = member;
                return result;
            } catch (IOException | IllegalArgumentException e) {
                reasons.add("etcd at %s: %s".formatted(member, reason(e)));
            }
        }
        long now = System.nanoTime();
        if (options.certificates() != null && now - reloadedNanos >= RELOAD_NANOS) {
            // The certificates may have been renewed.
            reloadedNanos = now;
            HttpClient old = http;
            http = newHttpClient();
            old.shutdown();
        }
        throw new IOException(reasons.toString());
    }

    private static String reason(Exception failure) {
        if (failure.getMessage() != null) {
            return failure.getMessage();
        }
        return failure instanceof ConnectException ? "cannot connect" : failure.toString();
    }

    /// Sends a request. If it is rejected and there is a password, logs in and repeats it: tokens expire.
    private HttpResponse<String> send(Address member, String method, ObjectNode request)
            throws IOException, InterruptedException {
        HttpResponse<String> response = post(member, method, request, token);
        Path password = options.password();
        if (response.statusCode() == OK || password == null) {
            return response;
        }
        ObjectNode login = Json.object()
                .put("name", options.user())
                .put("password", TextFile.strip(TextFile.read(password).text()));
        token = "";
        String fresh =
                body(post(member, "auth/authenticate", login, "")).path("token").asText();
        token = fresh;
        return post(member, method, request, fresh);
    }

    private HttpRequest.Builder request(Address member, String method, ObjectNode request, String authorization)
            throws IOException {
        HttpRequest.Builder builder = HttpRequest.newBuilder(uri(member, method))
                .POST(HttpRequest.BodyPublishers.ofString(Json.text(request)));
        return authorization.isEmpty() ? builder : builder.header("Authorization", authorization);
    }

    private HttpResponse<String> post(Address member, String method, ObjectNode request, String authorization)
            throws IOException, InterruptedException {
        HttpRequest.Builder builder = request(member, method, request, authorization);
        // HttpRequest's own time-out ends with the headers and does not cover the body.
        Future<HttpResponse<String>> response =
                http.sendAsync(builder.build(), BodyHandlers.limiting(BodyHandlers.ofString(), RESPONSE_BYTES_MAX));
        try {
            return response.get(timeout.toNanos(), TimeUnit.NANOSECONDS);
        } catch (ExecutionException e) {
            throw e.getCause() instanceof IOException cause ? cause : new IOException(e.getCause());
        } catch (TimeoutException e) {
            throw new IOException("no response within %d s".formatted(timeout.toSeconds()), e);
        } finally {
            response.cancel(true);
        }
    }

    /// [URI] rejects some names that resolve, such as `etcd_1`. Those are resolved here, for each request.
    private URI uri(Address member, String method) throws IOException {
        Address target = member;
        if (member instanceof Address.Tcp(String host, int port) && !isUriAuthority(member)) {
            target = new Address.Tcp(InetAddress.getByName(host).getHostAddress(), port);
        }
        return URI.create("%s://%s/v3/%s".formatted(options.certificates() == null ? "http" : "https", target, method));
    }

    private static boolean isUriAuthority(Address member) {
        try {
            return new URI("http://" + member).getHost() != null;
        } catch (URISyntaxException _) {
            return false;
        }
    }

    private static JsonNode body(HttpResponse<String> response) throws IOException {
        if (response.statusCode() == OK) {
            return Json.parse(response.body());
        }
        String text = response.body().strip();
        String message = text.startsWith("{")
                ? Json.parse(text).path("message").asText()
                : text.lines().findFirst().orElse("");
        throw new IOException(
                message.isEmpty()
                        ? "HTTP status " + response.statusCode()
                        : message.substring(0, Math.min(message.length(), ERROR_CHARS_MAX)));
    }

    /// Encodes a key or a value for the gateway.
    public static String encode(String text) {
        return Base64.getEncoder().encodeToString(text.getBytes(StandardCharsets.UTF_8));
    }

    /// Decodes a key or a value from the gateway.
    public static String decode(JsonNode base64) throws IOException {
        try {
            return new String(Base64.getDecoder().decode(base64.asText()), StandardCharsets.UTF_8);
        } catch (IllegalArgumentException e) {
            throw new IOException("etcd returned a key or a value that is not Base64", e);
        }
    }

    @Override
    public void close() {
        http.shutdownNow();
    }
}
