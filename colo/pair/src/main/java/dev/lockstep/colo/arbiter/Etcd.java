package dev.lockstep.colo.arbiter;

import dev.lockstep.colo.arbiter.EtcdSession.SlowCheck;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import java.io.BufferedInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.ConnectException;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.SequencedSet;
import java.util.SortedMap;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A client for etcd's v3 API through its JSON gateway. Thread-safe.
///
/// Every failure, including a malformed response, is an [IOException].
public final class Etcd implements EtcdClient {
    private static final int PAGE_KEYS = 500;
    private static final int FORBIDDEN = 403;

    private final EtcdSession session;

    /// Gives up this client's use of the session.
    private final Runnable release;

    private final AtomicBoolean closed = new AtomicBoolean();

    /// Limit for one request to one member, from connecting to the last byte of the response.
    private final Duration timeout;

    /// Bounds the connections when all volumes of a host fail over at once.
    private final Semaphore calls = new Semaphore(16, true);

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
        T call(Address member, SlowCheck check) throws IOException, InterruptedException;
    }

    Etcd(EtcdSession session, Duration timeout, Runnable release) {
        this.session = session;
        this.timeout = timeout;
        this.release = release;
    }

    /// Creates a client, which connects at the first request. It shares its connections, its login and the members'
    /// addresses with the nodes and the other open clients that have these options.
    ///
    /// @param timeout the limit for one request to one member
    /// @throws IOException if the certificates cannot be read, or cannot be valid for a member's name
    public static Etcd open(ArbiterOptions options, Duration timeout) throws IOException {
        SharedEtcd shared = SharedEtcd.acquire(options);
        return new Etcd(shared.session, timeout, shared::release);
    }

    @Override
    public Etcd withTimeout(Duration limit) {
        return new Etcd(session, limit, () -> {});
    }

    @Override
    public JsonNode call(String method, ObjectNode request) throws IOException, InterruptedException {
        return onAnyMember((member, check) -> call(member, method, request, check));
    }

    @Override
    public JsonNode call(Address member, String method, ObjectNode request) throws IOException, InterruptedException {
        return call(member, method, request, SlowCheck.NONE);
    }

    private JsonNode call(Address member, String method, ObjectNode request, SlowCheck check)
            throws IOException, InterruptedException {
        return EtcdSession.json(session().call(member, method, request, timeout, check));
    }

    private EtcdSession session() throws IOException {
        if (closed.get()) {
            throw new IOException("the client is closed");
        }
        return session;
    }

    @Override
    public void updateMembers(List<Address> members) {
        session.updateMembers(members);
    }

    @Override
    public List<Address> members() {
        return session.members();
    }

    @Override
    public String metrics(Address member) throws IOException, InterruptedException {
        return EtcdSession.text(session().get(member, "metrics", timeout));
    }

    @Override
    public Mirror follow(String prefix, EtcdMirror.Listener listener) {
        return new EtcdMirror(this, prefix, listener);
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

    /// Returns the member that receives requests first.
    Address preferred() {
        return session.preferred();
    }

    /// Watches a prefix on a member, and passes each result to `results`. Blocks until the
    /// stream ends, which it reports as a failure, or until the thread is interrupted.
    void watch(Address member, String prefix, long firstRevision, WatchResults results)
            throws IOException, InterruptedException {
        ObjectNode request = Json.object();
        request.set("create_request", prefixRange(prefix).put("start_revision", firstRevision));
        try (InputStream stream = new BufferedInputStream(session().watch(member, request))) {
            while (true) {
                JsonNode result = Json.parse(readLine(stream)).path("result");
                if (!result.isObject() || result.path("canceled").asBoolean()) {
                    throw new IOException("etcd ended the watch");
                }
                results.accept(result);
            }
        } catch (JacksonException e) {
            throw new IOException("etcd sent an invalid event: " + e.getOriginalMessage(), e);
        }
    }

    interface WatchResults {
        void accept(JsonNode result) throws InterruptedException;
    }

    private static String readLine(InputStream stream) throws IOException {
        ByteArrayOutputStream line = new ByteArrayOutputStream();
        for (int next = stream.read(); next != '\n'; next = stream.read()) {
            if (next < 0 || line.size() == EtcdSession.RESPONSE_BYTES_MAX) {
                throw new IOException("the watch ended in the middle of a result");
            }
            line.write(next);
        }
        return line.toString(StandardCharsets.UTF_8);
    }

    /// Performs a linearizable range read and then fetches the status of the member that served it. That
    /// member's Raft index therefore covers everything that was committed before the call.
    Observed read(ObjectNode range) throws IOException, InterruptedException {
        return onAnyMember((member, check) -> {
            JsonNode response = call(member, "kv/range", range, check);
            long _ = revision(response);
            return new Observed(response, status(member, check));
        });
    }

    @Override
    public JsonNode status(Address member) throws IOException, InterruptedException {
        return status(member, SlowCheck.NONE);
    }

    private JsonNode status(Address member, SlowCheck check) throws IOException, InterruptedException {
        if (!statusDenied) {
            HttpResponse<String> response = session().call(member, "maintenance/status", Json.object(), timeout, check);
            if (response.statusCode() != FORBIDDEN && !response.body().contains("permission denied")) {
                return EtcdSession.json(response);
            }
            statusDenied = true;
        }
        return Json.object();
    }

    private <T> T onAnyMember(MemberCall<T> call) throws IOException, InterruptedException {
        session.takeDueProbe()
                .ifPresent(member -> Thread.ofVirtual().name("etcd-probe").start(() -> probe(member)));
        calls.acquire();
        try {
            return tryMembers(call);
        } finally {
            calls.release();
        }
    }

    /// Prefers a member if it serves a linearizable read.
    private void probe(Address member) {
        if (session.serves(member)) {
            session.prefer(member);
        }
    }

    private <T> T tryMembers(MemberCall<T> call) throws IOException, InterruptedException {
        StringJoiner reasons = new StringJoiner("; ");
        SequencedSet<Address> untried = session.candidates();
        while (!untried.isEmpty()) {
            Address member = untried.removeFirst();
            try {
                T result = call.call(member, session.probes.new Attempt(member, untried));
                // A request that was in flight during a probe must not undo its outcome.
                if (reasons.length() > 0) {
                    session.prefer(member);
                }
                return result;
            } catch (IOException | IllegalArgumentException | JacksonException e) {
                reasons.add("etcd at %s: %s".formatted(member, reason(e)));
            }
        }
        throw new IOException(reasons.toString());
    }

    private static String reason(Exception failure) {
        if (failure.getMessage() != null) {
            return failure.getMessage();
        }
        return failure instanceof ConnectException ? "cannot connect" : failure.toString();
    }

    /// Encodes a key or a value for the gateway.
    public static String encode(String text) {
        return Base64.getEncoder().encodeToString(text.getBytes(StandardCharsets.UTF_8));
    }

    /// Decodes a key or a value from the gateway.
    public static String decode(JsonNode base64) throws IOException {
        try {
            return new String(Base64.getDecoder().decode(base64.asString()), StandardCharsets.UTF_8);
        } catch (IllegalArgumentException | JacksonException e) {
            throw new IOException("etcd returned a key or a value that is not Base64", e);
        }
    }

    @Override
    public void close() {
        if (!closed.getAndSet(true)) {
            release.run();
        }
    }
}
