package dev.lockstep.cluster.simulation.etcd;

import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.training.EtcdStore.Change;
import dev.lockstep.colo.arbiter.Etcd;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.arbiter.EtcdMirror;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.SortedMap;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// Follows a prefix of a [SimulatedEtcd] with the delays of [EtcdMirror], on a thread of the process that creates it.
/// It does not poll: the thread runs only when the keys or the links change, or while etcd is unavailable.
final class SimulatedMirror implements EtcdClient.Mirror {
    /// How long the real mirror takes to notice that its member is cut off.
    private static final Duration PROBE_INTERVAL = Duration.ofSeconds(2);

    private static final Duration RETRY_DELAY = Duration.ofMillis(500);

    private final SimulatedEtcd etcd;
    private final SimulatedEtcdClient client;
    private final String prefix;
    private final EtcdMirror.Listener listener;
    private final Notifier arrived = new Notifier();
    private final Notifier delivered = new Notifier();

    /// What the listener has received, and up to which revision.
    private final SortedMap<String, Etcd.Entry> entries = new TreeMap<>();

    private long revision;

    /// The changes that the watch has yet to deliver.
    private final Queue<Change> pending = new ArrayDeque<>();

    /// The machine of the member that serves the watch; null if there is no watch.
    private @Nullable String member;

    private boolean closed;

    SimulatedMirror(SimulatedEtcd etcd, SimulatedEtcdClient client, String prefix, EtcdMirror.Listener listener) {
        this.etcd = etcd;
        this.client = client;
        this.prefix = prefix;
        this.listener = listener;
        etcd.mirrors.add(this);
        SimulatedProcess process = Simulator.current().running();
        process.onKill(this::close);
        process.start("etcd-mirror", this::run);
    }

    private void run() throws InterruptedException {
        while (!closed) {
            try {
                list();
                follow();
            } catch (IOException e) {
                if (!closed) {
                    listener.unavailable(String.valueOf(e.getMessage()));
                }
            }
            endWatch();
            Time.sleep(RETRY_DELAY);
        }
    }

    private void list() throws IOException, InterruptedException {
        Etcd.Listing listing = client.onAnyMember(false, machine -> {
            member = machine;
            pending.clear();
            return etcd.store().list(prefix);
        });
        SortedMap<String, Optional<Etcd.Entry>> changes = new TreeMap<>();
        entries.keySet().forEach(key -> changes.put(key, Optional.empty()));
        listing.entries().forEach((key, entry) -> changes.put(key, Optional.of(entry)));
        changes.entrySet().removeIf(it -> it.getValue().equals(Optional.ofNullable(entries.get(it.getKey()))));
        publish(new Change(listing.revision(), changes));
    }

    /// Delivers the changes of the watch. Returns when it has ended, or has been cut off for some time.
    private void follow() throws InterruptedException {
        while (true) {
            boolean _ = arrived.await(() -> !pending.isEmpty() || !isConnected(), Time.UNLIMITED);
            Time.sleep(etcd.topology.latency());
            if (!arrived.await(() -> member == null || isConnected(), PROBE_INTERVAL) || member == null) {
                return;
            }
            if (!pending.isEmpty()) {
                publish(pending.remove());
            }
        }
    }

    private boolean isConnected() {
        return member != null && client.reaches(member) && etcd.serves(member);
    }

    private void publish(Change change) {
        if (!closed) {
            listener.changed(change.keys());
            change.keys()
                    .forEach((key, entry) ->
                            entry.ifPresentOrElse(it -> entries.put(key, it), () -> entries.remove(key)));
            revision = change.revision();
            delivered.signal();
        }
    }

    /// Queues the part of a revision that has the prefix.
    void offer(Change change) {
        SortedMap<String, Optional<Etcd.Entry>> keys = change.keys().subMap(prefix, prefix + Character.MAX_VALUE);
        if (member != null && !keys.isEmpty()) {
            pending.add(new Change(change.revision(), new TreeMap<>(keys)));
            arrived.signal();
        }
    }

    /// Reacts to a change of the links or the members. A member that stops or loses its leader ends its watches.
    void checkWatch() {
        if (member != null && client.reaches(member) && !etcd.serves(member)) {
            endWatch();
        }
        arrived.signal();
    }

    void endWatch() {
        member = null;
        pending.clear();
        arrived.signal();
    }

    @Override
    public boolean awaitRevision(long wanted, Duration timeout) throws InterruptedException {
        return delivered.await(() -> revision >= wanted || (pending.isEmpty() && isCurrent()), timeout);
    }

    private boolean isCurrent() {
        Map<String, Etcd.Entry> stored = etcd.store().list(prefix).entries();
        return entries.equals(stored);
    }

    @Override
    public void close() {
        closed = true;
        etcd.mirrors.remove(this);
        endWatch();
    }
}
