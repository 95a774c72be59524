package dev.lockstep.cluster.keys;

import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.EtcdExposure;
import dev.lockstep.cluster.access.HostKeys;
import dev.lockstep.cluster.access.JoinToken;
import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.access.KeyRecord.Phase;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.keys.KeyCalls.Applied;
import dev.lockstep.cluster.keys.KeyCalls.Apply;
import dev.lockstep.cluster.keys.KeyCalls.Redeem;
import dev.lockstep.cluster.keys.KeyCalls.Redeemed;
import dev.lockstep.cluster.keys.KeyCalls.Sessions;
import dev.lockstep.cluster.keys.KeyCalls.State;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.TlsFailure;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// This host's part in a [KeyRotation]. It also exchanges join tokens for the key, and notices if the host has missed
/// a rotation. Thread-safe.
public final class LocalKeys implements AutoCloseable {
    private static final String RETURN_ADVICE = "run `lockstep cluster invite` on a host that has the new key, and the"
            + " command that it prints on %s. The replicas there are kept";
    private static final String LOCKED_OUT = "the cluster's key was replaced while this host was offline or removed; "
            + RETURN_ADVICE.formatted("this host");

    private static final Advice ROTATE = Advice.to(Action.ROTATE_KEY);

    /// How often a host without etcd tests its key on the others.
    private static final Duration INTERVAL = Duration.ofSeconds(15);

    private static final Duration PROBE_TIMEOUT = Duration.ofSeconds(2);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final LocalHost host;
    private final Loop loop = new Loop("keys", this::watch);

    /// Admits one change at a time, from its reading of the catalog to its last write.
    private final Semaphore changing = new Semaphore(1, true);

    /// Whether another host has rejected this one's key.
    private volatile boolean rejected;

    /// Used only by the loop.
    private boolean loggedLockOut;

    public LocalKeys(LocalHost host) {
        this.host = host;
    }

    public void start() {
        EtcdExposure.warning(host.config().etcd()).ifPresent(LOG::warn);
        if (host.config().keys() != null) {
            host.store().onChange(() -> {
                if (host.store().isConnected()) {
                    loop.wake();
                }
            });
            loop.start();
        }
    }

    public List<Command<?>> commands() {
        return List.of(
                KeyCalls.STATE.serve(_ -> state()),
                KeyCalls.APPLY.serve(it -> new Applied(apply(it))),
                KeyCalls.SESSIONS.serve(_ -> new Sessions(keys().sessions().outdatedOutgoing())),
                KeyCalls.REDEEM.serve(it -> redeem(it)));
    }

    HostKeys keys() throws IOException {
        HostKeys keys = host.config().keys();
        if (keys == null) {
            throw new IOException("the service of %s was started without a key file".formatted(host.name()));
        }
        return keys;
    }

    /// During a rotation, a holder of the previous key must not obtain the new one, and a new host would miss a phase.
    private Redeemed redeem(Redeem request) throws IOException, InterruptedException {
        KeyRing ring = keys().ring();
        if (!JoinToken.parse(request.token()).isValid(ring.current(), Time.now())) {
            throw new IOException("the token is not valid; run `lockstep cluster invite` again");
        }
        if (ring.other() != null) {
            throw new IOException("the cluster's key is being replaced; complete that with `lockstep cluster"
                    + " rotate-key`, and then run `lockstep cluster invite` again");
        }
        if (isLockedOut() || probeLockOut()) {
            throw new IOException(
                    "%s has an outdated key; run `lockstep cluster invite` on another host".formatted(host.name()));
        }
        return new Redeemed(ring.current().hex());
    }

    private State state() throws IOException {
        return new State(
                fingerprints(keys().ring()),
                trustedKeys().map(it -> !it.isEmpty()).orElse(null));
    }

    private static List<String> fingerprints(KeyRing ring) {
        return ring.all().stream().map(ClusterKey::fingerprint).toList();
    }

    /// Returns the fingerprints of the keys that this host's member of etcd trusts; empty if it has no member.
    private Optional<Set<String>> trustedKeys() throws IOException {
        String ip = keys().files().address();
        return keys().files().hasMember()
                ? EtcdMembers.addresses(host.view(), host.config().etcd()).stream()
                        .filter(it ->
                                it instanceof Address.Tcp tcp && tcp.host().equals(ip))
                        .findFirst()
                        .map(keys().installer()::trustedKeys)
                : Optional.empty();
    }

    /// Returns what remains to be done on this host; empty if it has completed the phase.
    ///
    /// @throws IOException if the host cannot write its files or restart etcd
    private String apply(Apply request) throws IOException, InterruptedException {
        ClusterKey offered = request.secret() == null ? null : ClusterKey.parse(request.secret());
        changing.acquire();
        try {
            ClusterView view = host.newestView();
            if (view.fault() != null) {
                return "waiting for %s: %s".formatted(host.name(), view.fault());
            }
            KeyRing ring = keys().ring();
            // A request that was delayed must not undo a later phase or rotation.
            Optional<KeyRing> target = KeyRecord.of(view.catalog())
                    .filter(it -> it.key().equals(request.fingerprint())
                            && it.phase().toString().equals(request.phase()))
                    .flatMap(it -> it.target(ring, offered));
            if (target.isEmpty()) {
                return "%s is in another phase".formatted(host.name());
            }
            keys().install(target.get());
            if (target.get().other() == null && !revokeSessions(view, request.hosts())) {
                return "%s waits for the other hosts to list their connections".formatted(host.name());
            }
            return updateMember(target.get());
        } finally {
            changing.release();
        }
    }

    /// Ends the incoming connections of earlier keys, except those that some hosts have opened. Those carry the
    /// volumes' I/O, and their session keys do not follow from the pre-shared one.
    ///
    /// @return false if one of the hosts does not respond
    private boolean revokeSessions(ClusterView view, List<String> names) throws IOException {
        List<HostRecord> hosts = view.catalog().presentHosts(names::contains);
        Map<String, Sessions> claims = host.peers().gather(hosts, KeyCalls.SESSIONS, Call.NOTHING);
        if (claims.size() < hosts.size()) {
            return false;
        }
        Set<String> kept = new HashSet<>();
        claims.values().forEach(claim -> kept.addAll(claim.ids()));
        keys().sessions().revokeExcept(kept);
        return true;
    }

    /// Restarts this host's member of etcd unless it trusts exactly these keys, and returns what remains to be done.
    private String updateMember(KeyRing ring) throws IOException, InterruptedException {
        Optional<Set<String>> trusted = trustedKeys();
        if (trusted.isEmpty() || trusted.get().equals(Set.copyOf(fingerprints(ring)))) {
            return "";
        }
        return trusted.get().isEmpty() || keys().installer().restartEtcd()
                ? awaitingMember(host.name())
                : "restart etcd on %s now, so that it reads its certificate authorities".formatted(host.name());
    }

    static String awaitingMember(String host) {
        return "waiting for etcd on %s to start".formatted(host);
    }

    private Duration watch() throws IOException, InterruptedException {
        ClusterView view = host.view();
        rejected = !host.store().isConnected() && isRejectedByPeers(view);
        boolean lockedOut = isLockedOut();
        if (lockedOut && !loggedLockOut) {
            LOG.error(LOCKED_OUT);
        }
        loggedLockOut = lockedOut;
        if (view.isCurrent() && host.isMember(view) && hasReturned(view)) {
            completeReturn();
        }
        return INTERVAL;
    }

    private boolean isRejectedByPeers(ClusterView view) throws InterruptedException {
        List<String> outdated =
                KeyRecord.of(view.catalog()).map(KeyRecord::leftOut).orElse(List.of());
        for (HostRecord other : view.catalog().presentHosts()) {
            try {
                if (!outdated.contains(other.name())) {
                    host.peers().connect(other, PROBE_TIMEOUT).close();
                }
            } catch (IOException e) {
                if (TlsFailure.isKeyRejection(e)) {
                    return true;
                }
            }
        }
        return false;
    }

    /// Asks etcd or the peers now. A host that was suspended during a rotation still counts itself as connected.
    private boolean probeLockOut() throws InterruptedException {
        if (!host.store().isConnected()) {
            return isRejectedByPeers(host.view());
        }
        try {
            ClusterView _ = host.store().refresh();
            return host.hasOutdatedKey();
        } catch (IOException _) {
            return isRejectedByPeers(host.view());
        }
    }

    private boolean isLockedOut() {
        return (rejected && !host.store().isConnected()) || host.hasOutdatedKey();
    }

    /// Whether this host has the new key although the last rotation has left it out.
    private boolean hasReturned(ClusterView view) {
        return KeyRecord.of(view.catalog())
                        .filter(it -> it.phase() == Phase.DONE && !it.equals(it.withReturned(host.name())))
                        .isPresent()
                && !host.hasOutdatedKey();
    }

    /// Catches up on the last phase, and removes this host from the record.
    private void completeReturn() throws IOException, InterruptedException {
        ClusterView view = host.view();
        KeyRecord seen = KeyRecord.of(view.catalog()).orElseThrow();
        List<String> online = view.online().keySet().stream()
                .filter(name -> !seen.leftOut().contains(name) || name.equals(host.name()))
                .toList();
        String remaining = apply(new Apply(seen.key(), Phase.DONE.toString(), online, null));
        if (!remaining.isEmpty()) {
            throw new IOException(remaining);
        }
        ClusterView _ = host.store()
                .update(latest -> KeyRecord.of(latest.catalog())
                        .filter(it -> it.key().equals(seen.key()))
                        .map(it -> new CatalogEdit().put(KeyRecord.KEY, it.withReturned(host.name())))
                        .orElseGet(CatalogEdit::new));
    }

    /// Returns the fault of a host that has missed a rotation, and otherwise the given one.
    public @Nullable Note explain(@Nullable Note fault) {
        return isLockedOut() ? rejoin(host.name()).note(LOCKED_OUT) : fault;
    }

    private static Advice rejoin(String name) {
        return Advice.to(Action.REJOIN_HOST).onHost(name);
    }

    /// Returns what the status reports about keys and access.
    public List<Problem> problems(ClusterView view) {
        List<Problem> problems = new ArrayList<>();
        EtcdExposure.warning(host.config().etcd())
                .ifPresent(it -> problems.add(Problem.notice(ProblemKind.ETCD_EXPOSED, Note.ofText(it))));
        if (isLockedOut()) {
            return problems;
        }
        Optional<KeyRecord> record = KeyRecord.of(view.catalog());
        if (record.isPresent() && record.get().phase() != Phase.DONE) {
            problems.add(Problem.of(
                    ProblemKind.KEY,
                    ROTATE.note("a rotation of the cluster's key is not complete, so the old key still works; unless"
                            + " `lockstep cluster rotate-key` is running, run it again")));
            return problems;
        }
        List<String> leftOut = record.map(KeyRecord::leftOut).orElse(List.of()).stream()
                .filter(name -> !view.isRemoved(name))
                .toList();
        String unfinished = leftOut.contains(host.name()) ? loop.fault() : null;
        if (unfinished != null) {
            problems.add(Problem.of(
                    ProblemKind.KEY,
                    Advice.WAIT.note("this host has not completed the rotation of the cluster's key: " + unfinished)));
        } else if (!leftOut.isEmpty()) {
            String names = String.join(", ", leftOut);
            problems.add(Problem.of(
                    ProblemKind.KEY,
                    Note.of(
                            "%s %s offline when the cluster's key was replaced; %s"
                                    .formatted(
                                            names,
                                            leftOut.size() == 1 ? "was" : "were",
                                            RETURN_ADVICE.formatted(names)),
                            leftOut.stream().map(LocalKeys::rejoin).toList())));
        }
        List<String> holders = KeyRecord.removedHolders(view.catalog());
        if (!holders.isEmpty()) {
            problems.add(Problem.notice(
                    ProblemKind.KEY,
                    ROTATE.note(
                            "the cluster's key is still known to %s, which the cluster has removed; run `lockstep cluster rotate-key`"
                                    .formatted(String.join(", ", holders)))));
        }
        return problems;
    }

    @Override
    public void close() {
        loop.stop();
    }
}
