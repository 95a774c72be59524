package dev.lockstep.cluster.host;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Links;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.plan.Reachability;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Time;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;

/// Finds the hosts that hold a lease and that this host cannot reach. It sends nothing: every host polls each one that
/// has a replica. Used only by the loop that renews the lease.
public final class LinkWatch {
    private static final Duration SILENCE_MIN = Duration.ofSeconds(5);

    private final LocalHost self;

    /// The [Time#nanos] since which each host has had a lease and has not answered.
    private final Map<String, Long> silentSince = new HashMap<>();

    LinkWatch(LocalHost self) {
        this.self = self;
    }

    /// Examines the links, and returns what to publish. Links that fail together are published together, so that a
    /// host which loses all of them moves no primary.
    Links examine(ClusterView view) {
        long now = Time.nanos();
        Set<String> silent = view.catalog().presentHosts(it -> view.isOnline(it) && !it.equals(self.name())).stream()
                .filter(host -> self.peers().network().isFailing(Address.parse(host.monitor())))
                .map(HostRecord::name)
                .collect(Collectors.toSet());
        silentSince.keySet().retainAll(silent);
        silent.forEach(host -> silentSince.putIfAbsent(host, now));
        long limit = Collections.max(List.of(SILENCE_MIN, self.config().heartbeatTimeout()))
                .toNanos();
        if (silentSince.values().stream().allMatch(since -> now - since < limit)) {
            return Links.INTACT;
        }
        Set<String> used = new HashSet<>();
        Set<String> written = new HashSet<>();
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            if (silent.stream().anyMatch(volume::involves) && self.nodes().clients(volume.name()) > 0) {
                used.add(volume.id());
                if (self.nodes().isWriter(volume.name())) {
                    written.add(volume.id());
                }
            }
        }
        return new Links(silent, used, written);
    }

    /// Returns the IDs of the volumes whose primary this host's replica has not reached for `replace-after`.
    Set<String> cutOffVolumes(ClusterView view) {
        long seconds = Math.max(
                view.catalog().settings().replaceAfterSeconds(),
                SILENCE_MIN
                        .plus(self.config().heartbeatTimeout())
                        .multipliedBy(2)
                        .toSeconds());
        long latest = Time.nanos() - TimeUnit.SECONDS.toNanos(seconds);
        return silentSince.isEmpty()
                ? Set.of()
                : view.catalog().volumes().values().stream()
                        .filter(volume -> volume.hosts().contains(self.name())
                                && view.membership(volume)
                                        .filter(it -> !it.inSync().contains(self.name()))
                                        .map(it -> silentSince.get(it.primary()))
                                        .filter(since -> since - latest <= 0)
                                        .isPresent())
                        .map(VolumeRecord::id)
                        .collect(Collectors.toSet());
    }

    /// Describes the broken links for the status, each once. A host that may have crashed is left out.
    ///
    /// @param responding the hosts that have answered this one
    public static List<Note> notes(ClusterView view, Set<String> responding) {
        Reachability links = new Reachability(view);
        List<Note> notes = new ArrayList<>();
        Set<String> running = new TreeSet<>(view.online().keySet());
        running.removeIf(host ->
                !responding.contains(host) && links.links(host).unreachable().isEmpty());
        for (String host : running) {
            Set<String> cut = new TreeSet<>(links.cutFrom(host));
            cut.retainAll(running);
            Advice repair = Advice.to(Action.REPAIR_LINKS).onHost(host);
            if (links.isIsolated(host) && !cut.isEmpty()) {
                notes.add(repair.note(
                        "host %s holds its lease in etcd, but has no link to %s; check its network and firewall, or its replicas are rebuilt elsewhere after replace-after"
                                .formatted(host, String.join(", ", cut))));
                continue;
            }
            cut.stream()
                    .filter(other -> host.compareTo(other) < 0 && !links.isIsolated(other))
                    .forEach(other -> notes.add(repair.note(
                            "the link between the hosts %s and %s is broken; check the network and the firewalls between them"
                                    .formatted(host, other))));
        }
        return notes;
    }

    /// Describes the clients of a volume that cannot reach its primary.
    public static Optional<Note> note(ClusterView view, Reachability links, VolumeRecord volume) {
        return view.membership(volume).map(Membership::primary).flatMap(primary -> {
            List<String> stranded = links.reporters(primary).stream()
                    .filter(host -> links.links(host).used().contains(volume.id()))
                    .sorted()
                    .toList();
            return Optional.of("its clients on %s wait, because they cannot reach the primary on %s; repair that link"
                            .formatted(String.join(" and ", stranded), primary))
                    .filter(_ -> !stranded.isEmpty())
                    .map(Advice.to(Action.REPAIR_LINKS).onHost(primary)::note);
        });
    }
}
