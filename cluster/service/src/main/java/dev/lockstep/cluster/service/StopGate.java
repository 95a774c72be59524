package dev.lockstep.cluster.service;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.agent.HostDeparture;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.HostRuntime;
import dev.lockstep.runtime.Time;
import java.time.Duration;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Delays the stop of this host while a guest or a mount on another host cannot write without it. systemd stops etcd
/// after the service, so that waits too. Thread-safe.
///
/// A host announces that it is leaving before it asks the others, and withdraws if it is needed. Of two hosts that
/// stop at once, at least one therefore sees the other's announcement. This needs no etcd, and stores nothing.
final class StopGate implements HostDeparture.Remainder {
    private static final Call<Nothing, State> STATE = Call.internal(
            "x-host-stop-state",
            "Returns whether this host is stopping, and which volumes it uses.",
            Nothing.class,
            State.class);
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.cluster");

    /// The pause is random, so that two hosts do not keep withdrawing for each other.
    private static final int PAUSE_MIN_MILLIS = 300;

    private static final int PAUSE_MAX_MILLIS = 1200;

    private enum Stage {
        SERVING,
        WAITING,
        LEAVING
    }

    /// @param used the volumes that have clients on the host; none once it is stopping
    /// @param departing whether its machine shuts down, which precedes the stop of its service
    private record State(Stage stage, Set<String> used, boolean departing) {}

    private final LocalHost host;
    private volatile Stage stage = Stage.SERVING;
    private volatile boolean departing;

    StopGate(LocalHost host) {
        this.host = host;
    }

    Command<?> command() {
        return STATE.serve(_ -> {
            Stage now = stage;
            Set<String> used = host.nodes().volumes().stream()
                    .filter(volume -> now == Stage.SERVING && host.nodes().clients(volume) > 0)
                    .collect(Collectors.toSet());
            return new State(now, used, departing);
        });
    }

    /// Returns the command that announces the shutdown of this machine, and migrates its guests.
    Command<?> departure(GuestService guests) {
        return ClusterCalls.DEPART.perform(request -> {
            departing = true;
            guests.depart(this, Duration.ofSeconds(Math.clamp(request.timeout(), 0, Integer.MAX_VALUE)));
        });
    }

    @Override
    public Set<String> stayingHosts() {
        return host.peers().gather(onlineOthers(host.view()), STATE, Call.NOTHING).entrySet().stream()
                .filter(it ->
                        it.getValue().stage() == Stage.SERVING && !it.getValue().departing())
                .map(Map.Entry::getKey)
                .collect(Collectors.toSet());
    }

    @Override
    public boolean serves(String volume, Set<String> staying) {
        ClusterView view = host.view();
        return Optional.ofNullable(view.catalog().volumes().get(volume))
                .flatMap(view::membership)
                .filter(it -> StopRules.serves(
                        staying,
                        it,
                        EtcdMembers.hostsOfMembers(view, host.config().etcd())))
                .isPresent();
    }

    private List<HostRecord> onlineOthers(ClusterView view) {
        return view.catalog().presentHosts(it -> !it.equals(host.name()) && view.isOnline(it));
    }

    /// Returns when no guest needs this host, or when the time has expired.
    void await(Duration limit, Supplier<List<GuestStatus>> guests) throws InterruptedException {
        Deadline deadline = Deadline.after(limit);
        String logged = "";
        while (true) {
            stage = Stage.LEAVING;
            Optional<String> guest = findDependent(guests.get());
            if (guest.isEmpty()) {
                return;
            }
            if (deadline.hasPassed()) {
                LOG.warn(
                        "stopping after {} s, although {} cannot write without this host",
                        limit.toSeconds(),
                        guest.get());
                return;
            }
            stage = Stage.WAITING;
            if (!guest.get().equals(logged)) {
                logged = guest.get();
                LOG.info(
                        "the stop waits up to {} s for {}, which cannot write without this host",
                        limit.toSeconds(),
                        logged);
            }
            Time.sleep(Duration.ofMillis(HostRuntime.CURRENT.random().nextInt(PAUSE_MIN_MILLIS, PAUSE_MAX_MILLIS)));
        }
    }

    /// Describes a guest or a mount that is on another host and needs this one.
    private Optional<String> findDependent(List<GuestStatus> guests) {
        ClusterView view = host.view();
        List<HostRecord> others = onlineOthers(view);
        Map<String, Collection<String>> elsewhere = new TreeMap<>();
        guests.stream()
                .filter(guest -> others.stream().anyMatch(it -> guest.isActiveOn(it.name())))
                .forEach(guest -> elsewhere.put("the guest " + guest.name(), guest.volumes()));
        others.stream()
                .flatMap(it -> VolumeClaim.heldBy(view.catalog(), it.name()).stream())
                .forEach(volume -> elsewhere.put("the mount of " + volume, List.of(volume)));
        if (elsewhere.isEmpty()) {
            return Optional.empty();
        }
        Map<String, State> states = host.peers().gather(others, STATE, Call.NOTHING);
        Set<String> staying = new HashSet<>();
        Set<String> used = new HashSet<>();
        for (HostRecord other : others) {
            State state = states.get(other.name());
            if (state != null && state.stage() != Stage.LEAVING) {
                staying.add(other.name());
                used.addAll(state.used());
            }
        }
        List<List<String>> etcdHosts =
                EtcdMembers.hostsOfMembers(view, host.config().etcd());
        return elsewhere.entrySet().stream()
                .filter(user -> user.getValue().stream()
                        .filter(used::contains)
                        .flatMap(name ->
                                Stream.ofNullable(view.catalog().volumes().get(name)))
                        .flatMap(volume -> view.membership(volume).stream())
                        .anyMatch(volume -> StopRules.isNeeded(host.name(), staying, volume, etcdHosts)))
                .map(Map.Entry::getKey)
                .findFirst();
    }
}
