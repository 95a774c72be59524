package dev.lockstep.colo.arbiter;

import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;

/// Follows the keys with a prefix in etcd: it lists them, watches them, and lists them again after any failure.
///
/// A watch on a member that is cut off stays silent, so the mirror also asks etcd for its revision every 2 s. If the
/// client has changed to another member by then, the watch follows it.
public final class EtcdMirror implements EtcdClient.Mirror {
    /// Receives the changes in order, on the mirror's thread. It must not block.
    public interface Listener {
        /// Reports keys that were written, or deleted if the entry is empty. After each listing it is called even
        /// without changes. If etcd was restored, an entry can be older than the one that it replaces.
        void changed(Map<String, Optional<Etcd.Entry>> changes);

        /// Reports that the keys may be out of date until the next call of [#changed].
        default void unavailable(String reason) {}
    }

    private static final Duration PROBE_INTERVAL = Duration.ofSeconds(2);
    private static final Duration RETRY_DELAY = Duration.ofMillis(500);
    private static final int QUEUED_RESULTS_MAX = 64;

    /// What the listener has received.
    ///
    /// @param passed released when the listener has received more
    private record Position(long revision, int keys, CountDownLatch passed) {}

    private final Etcd etcd;
    private final String prefix;
    private final Listener listener;
    private final Thread thread;
    private volatile boolean closed;
    private volatile Position position = new Position(0, 0, new CountDownLatch(1));

    /// Used only by [#thread].
    private final Map<String, Etcd.Entry> entries = new HashMap<>();

    /// The revision up to which [#entries] is complete. Used only by [#thread].
    private long revision;

    /// Starts to follow a prefix. The caller closes `etcd` after the mirror.
    public EtcdMirror(Etcd etcd, String prefix, Listener listener) {
        this.etcd = etcd;
        this.prefix = prefix;
        this.listener = listener;
        thread = Thread.ofVirtual().name("etcd-mirror").unstarted(this::run);
        thread.start();
    }

    private void run() {
        try {
            while (!closed) {
                try {
                    list();
                    boolean moved;
                    do {
                        moved = follow(etcd.preferred());
                    } while (moved);
                } catch (IOException | JacksonException e) {
                    listener.unavailable(String.valueOf(e.getMessage()));
                }
                Thread.sleep(RETRY_DELAY);
            }
        } catch (InterruptedException _) {
            // The mirror was closed.
        }
    }

    private void list() throws IOException, InterruptedException {
        Etcd.Listing listing = etcd.list(prefix);
        Map<String, Optional<Etcd.Entry>> changes = new HashMap<>();
        entries.keySet().forEach(key -> changes.put(key, Optional.empty()));
        listing.entries().forEach((key, entry) -> changes.put(key, Optional.of(entry)));
        changes.entrySet()
                .removeIf(change -> change.getValue().equals(Optional.ofNullable(entries.get(change.getKey()))));
        revision = listing.revision();
        publish(changes);
    }

    /// Applies the results of a watch on a member. Returns false when it has ended or fallen behind, and true when it
    /// is current and can continue on the member that the client now prefers.
    private boolean follow(Address member) throws IOException, InterruptedException {
        BlockingQueue<Optional<JsonNode>> results = new ArrayBlockingQueue<>(QUEUED_RESULTS_MAX);
        long first = revision + 1;
        Thread reader = Thread.ofVirtual().name("etcd-watch").start(() -> read(member, first, results));
        try {
            while (true) {
                Optional<JsonNode> result = results.poll(PROBE_INTERVAL.toNanos(), TimeUnit.NANOSECONDS);
                if (result == null) {
                    boolean isCurrent = isCurrent();
                    if (results.isEmpty() && !(isCurrent && member.equals(etcd.preferred()))) {
                        return isCurrent;
                    }
                } else if (result.isPresent()) {
                    apply(result.get(), results);
                } else {
                    return false;
                }
            }
        } finally {
            reader.interrupt();
        }
    }

    private void read(Address member, long firstRevision, BlockingQueue<Optional<JsonNode>> results) {
        try {
            try {
                etcd.watch(member, prefix, firstRevision, result -> results.put(Optional.of(result)));
            } catch (IOException _) {
                // The next listing reports the cause, if it lasts.
                boolean _ = results.offer(Optional.empty(), PROBE_INTERVAL.toNanos(), TimeUnit.NANOSECONDS);
            }
        } catch (InterruptedException _) {
            // The mirror has abandoned this watch.
        }
    }

    /// Publishes a result together with those that wait behind it, because a listener's work for one call grows with
    /// the number of volumes. A second change of a key gets its own call.
    private void apply(JsonNode first, Queue<Optional<JsonNode>> waiting) throws IOException {
        Map<String, Optional<Etcd.Entry>> changes = new HashMap<>();
        add(first, changes);
        for (Optional<JsonNode> next = waiting.peek();
                next != null && next.isPresent() && !changesAny(next.get(), changes.keySet());
                next = waiting.peek()) {
            add(waiting.remove().orElseThrow(), changes);
        }
        if (!changes.isEmpty()) {
            publish(changes);
        }
    }

    private static boolean changesAny(JsonNode result, Set<String> keys) throws IOException {
        for (JsonNode event : result.path("events")) {
            if (keys.contains(Etcd.decode(event.path("kv").path("key")))) {
                return true;
            }
        }
        return false;
    }

    private void add(JsonNode result, Map<String, Optional<Etcd.Entry>> changes) throws IOException {
        for (JsonNode event : result.path("events")) {
            Etcd.Entry entry = Etcd.Entry.parse(event.path("kv"));
            boolean deleted = event.path("type").asString().equals("DELETE");
            changes.put(Etcd.decode(event.path("kv").path("key")), deleted ? Optional.empty() : Optional.of(entry));
            revision = Math.max(revision, entry.revision());
        }
    }

    private void publish(Map<String, Optional<Etcd.Entry>> changes) {
        changes.forEach((key, entry) -> entry.ifPresentOrElse(it -> entries.put(key, it), () -> entries.remove(key)));
        listener.changed(changes);
        Position before = position;
        position = new Position(revision, entries.size(), new CountDownLatch(1));
        before.passed().countDown();
    }

    @Override
    public boolean awaitRevision(long wanted, Duration timeout) throws IOException, InterruptedException {
        long deadline = System.nanoTime() + timeout.toNanos();
        for (Position seen = position;
                seen.revision() < wanted && hasChangedSince(seen.revision(), seen.keys());
                seen = position) {
            if (!seen.passed().await(deadline - System.nanoTime(), TimeUnit.NANOSECONDS)) {
                return false;
            }
        }
        return true;
    }

    /// Whether a key with the prefix was written or deleted after a revision at which there were so many keys.
    private boolean hasChangedSince(long since, int keys) throws IOException, InterruptedException {
        JsonNode newer = etcd.call(
                "kv/range",
                Etcd.prefixRange(prefix).put("min_mod_revision", since + 1).put("keys_only", true));
        return !newer.path("kvs").isEmpty() || newer.path("count").asLong() != keys;
    }

    /// Whether etcd has no change that the watch has yet to deliver.
    private boolean isCurrent() throws IOException, InterruptedException {
        long now = Etcd.revision(etcd.call("kv/range", Json.object().put("key", Etcd.encode(prefix))));
        if (now <= revision) {
            return now == revision;
        }
        // The newer revisions may be those of other keys.
        if (hasChangedSince(revision, entries.size())) {
            return false;
        }
        revision = now;
        return true;
    }

    @Override
    public void close() {
        closed = true;
        thread.interrupt();
    }
}
