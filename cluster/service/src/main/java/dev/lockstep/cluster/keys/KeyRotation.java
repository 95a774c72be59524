package dev.lockstep.cluster.keys;

import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.access.KeyRecord.Phase;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Leads the hosts through the phases of a key rotation, one step for each call. Thread-safe.
///
/// The catalog's [KeyRecord] names the phase, and each host carries it out in [LocalKeys]. Every step decides on the
/// hosts' present states, so any host can continue after an interruption. `docs/design/cluster-keys.md` has the rules.
public final class KeyRotation {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    /// A cause that waiting does not remove.
    private static final class Rejection extends IOException {
        private static final long serialVersionUID = 1;

        Rejection(String cause) {
            super(cause);
        }
    }

    private final LocalHost host;
    private final LocalKeys local;

    /// The key of the last rotation that this host has begun.
    private volatile @Nullable ClusterKey generated;

    public KeyRotation(LocalHost host, LocalKeys local) {
        this.host = host;
        this.local = local;
    }

    public List<Command<?>> commands() {
        return List.of(KeyCalls.ROTATE.serve(_ -> step(null, false)), KeyCalls.STEP.serve(it -> step(it.key(), true)));
    }

    /// @param own the fingerprint of the caller's new key; null if it has none yet
    /// @param waits whether an outage of etcd is expected, because its members are being restarted
    private RotationProgress step(@Nullable String own, boolean waits) throws IOException, InterruptedException {
        try {
            return step(own);
        } catch (IOException e) {
            if (waits && !(e instanceof Rejection)) {
                return progress(own, "waiting: " + e.getMessage(), List.of());
            }
            throw new IOException("cannot rotate the key: " + e.getMessage(), e);
        }
    }

    private RotationProgress step(@Nullable String own) throws IOException, InterruptedException {
        ClusterView view = host.newestView();
        Note fault = local.explain(host.fault(view));
        if (fault != null) {
            throw view.isCurrent() ? new Rejection(fault.text()) : new IOException(fault.text());
        }
        Optional<KeyRecord> found = KeyRecord.of(view.catalog());
        if (own == null && found.filter(KeyRecord::mustComplete).isEmpty()) {
            // The key of an interrupted rotation is never the final one: a host may have been removed since.
            return progress(begin(view), "generated a new key", List.of());
        }
        KeyRecord record = found.filter(it -> own == null || it.key().equals(own))
                .orElseThrow(() -> new Rejection("another `cluster rotate-key` has begun meanwhile, and continues"));
        if (record.phase() == Phase.DONE) {
            return progress(own, "", record.leftOut());
        }
        String title = (own == null ? "completing an interrupted rotation, " : "") + title(record.phase());
        String remaining = runPhase(view, record);
        return progress(own, title + ": " + (remaining.isEmpty() ? "done" : remaining), List.of());
    }

    private static String title(Phase phase) {
        return switch (phase) {
            case ACCEPT -> "step 1 of 3, distributing the new key";
            case SWITCH -> "step 2 of 3, switching to the new key";
            case RETIRE, DONE -> "step 3 of 3, withdrawing the old key";
        };
    }

    private RotationProgress progress(@Nullable String own, String remaining, List<String> leftOut) throws IOException {
        return new RotationProgress(own, remaining, leftOut, isEtcdManaged());
    }

    private boolean isEtcdManaged() throws IOException {
        return local.keys().files().certificates() != null;
    }

    /// Records a new key in the catalog, and returns its fingerprint.
    private String begin(ClusterView view) throws IOException, InterruptedException {
        if (isEtcdManaged()
                && EtcdMembers.hostsOfMembers(view, host.config().etcd()).contains(List.<String>of())) {
            throw new Rejection("a member of etcd is on no host of the cluster, and would keep the old certificates;"
                    + " let that host join, or run `lockstep cluster add-etcd` on another");
        }
        ClusterKey current = local.keys().ring().current();
        ClusterKey next = ClusterKey.generate();
        ClusterView _ = host.store().update(latest -> {
            if (KeyRecord.of(latest.catalog())
                    .filter(it -> it.mustComplete() || !it.admits(current.fingerprint()))
                    .isPresent()) {
                throw new Rejection("another `cluster rotate-key` is running; wait until it ends");
            }
            return new CatalogEdit().put(KeyRecord.KEY, KeyRecord.begin(latest.catalog(), current, next));
        });
        generated = next;
        return next.fingerprint();
    }

    /// Lets the hosts carry out the phase, and begins the next one if all have. Returns what remains of this phase.
    private String runPhase(ClusterView view, KeyRecord record) throws IOException, InterruptedException {
        List<HostRecord> present = view.catalog().presentHosts();
        Map<String, KeyCalls.State> states = host.peers().gather(present, KeyCalls.STATE, Call.NOTHING);
        for (HostRecord each : present) {
            String name = each.name();
            if (!states.containsKey(name)
                    && view.isOnline(name)
                    && !record.leftOut().contains(name)) {
                return "waiting until %s responds or its lease in etcd ends".formatted(name);
            }
        }
        List<String> hosts = states.entrySet().stream()
                .filter(it -> record.suits(it.getValue().keys()))
                .map(Map.Entry::getKey)
                .sorted()
                .toList();
        if (!hosts.contains(host.name())) {
            throw new Rejection("this host lacks the key of the interrupted rotation; run the command on another host");
        }
        String remaining = checkMembers(view, hosts, states);
        for (int i = 0; i < hosts.size() && remaining.isEmpty(); i++) {
            remaining = apply(hosts.get(i), record, hosts);
        }
        if (remaining.isEmpty()) {
            ClusterView _ = host.store().update(advance(record, hosts));
            LOG.info("key {}: completed the phase {} on {}", record.key(), record.phase(), hosts);
            if (record.phase() == Phase.RETIRE) {
                host.record(ClusterEvent.of("key", "replaced the cluster's key on " + String.join(", ", hosts)));
            }
        }
        return remaining;
    }

    /// Only one member of etcd at a time may be restarting, and those that take part must be a majority.
    private String checkMembers(ClusterView view, List<String> hosts, Map<String, KeyCalls.State> states)
            throws IOException {
        int members = 0;
        for (Map.Entry<String, KeyCalls.State> state : states.entrySet()) {
            Boolean responds = hosts.contains(state.getKey()) ? state.getValue().etcdResponds() : null;
            if (responds != null && !responds) {
                return LocalKeys.awaitingMember(state.getKey());
            }
            members += responds == null ? 0 : 1;
        }
        int all = EtcdMembers.addresses(view, host.config().etcd()).size();
        if (isEtcdManaged() && members <= all / 2) {
            throw new Rejection(("only %d of etcd's %d members are on hosts that respond, so etcd would lose its"
                            + " majority; start the service on the others, and run the command again")
                    .formatted(members, all));
        }
        return "";
    }

    private String apply(String name, KeyRecord record, List<String> hosts) throws IOException, InterruptedException {
        String secret = null;
        if (record.phase() == Phase.ACCEPT) {
            ClusterKey next = generated;
            if (next == null || !next.fingerprint().equals(record.key())) {
                throw new Rejection("the service has restarted; run the command again");
            }
            secret = next.hex();
        }
        try {
            return host.peers()
                    .call(
                            name,
                            KeyCalls.APPLY,
                            new KeyCalls.Apply(record.key(), record.phase().toString(), hosts, secret))
                    .remaining();
        } catch (IOException e) {
            if (e instanceof QmpException || name.equals(host.name())) {
                throw new Rejection(
                        "on %s: %s. Correct that, and run the command again".formatted(name, e.getMessage()));
            }
            return "waiting for %s: %s".formatted(name, e.getMessage());
        }
    }

    /// A host that has joined during the phase is left out like one that is offline.
    private static CatalogStore.Change advance(KeyRecord record, List<String> completed) {
        return latest -> {
            List<String> missing = latest.catalog().presentNames(name -> !completed.contains(name));
            return KeyRecord.of(latest.catalog()).equals(Optional.of(record))
                    ? new CatalogEdit().put(KeyRecord.KEY, record.advance(missing))
                    : new CatalogEdit();
        };
    }
}
