package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Links;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/// The broken links between the hosts that hold a lease, as they have published them. Immutable.
public final class Reachability {
    /// The drawbacks of a host as the primary of a volume, the gravest first.
    ///
    /// @param writers how many hosts that write to the volume cannot reach it
    /// @param readers how many hosts with clients of the volume cannot
    /// @param drained whether it should have no primaries
    /// @param members how many of the volume's hosts cannot reach it
    /// @param hosts how many hosts cannot
    record Cost(long writers, long readers, boolean drained, long members, long hosts) {
        static final Comparator<Cost> ORDER = Comparator.comparingLong(Cost::writers)
                .thenComparingLong(Cost::readers)
                .thenComparing(Cost::drained)
                .thenComparingLong(Cost::members)
                .thenComparingLong(Cost::hosts);
    }

    private final ClusterView view;

    /// For each host with a broken link, the other ends. A link is broken if either end reports that.
    private final Map<String, Set<String>> broken = new HashMap<>();

    public Reachability(ClusterView view) {
        this.view = view;
        view.online().forEach((host, presence) -> {
            for (String other : presence.links().unreachable()) {
                if (view.isOnline(other)) {
                    broken.computeIfAbsent(host, _ -> new HashSet<>()).add(other);
                    broken.computeIfAbsent(other, _ -> new HashSet<>()).add(host);
                }
            }
        });
    }

    /// Whether no host reports a broken link. It costs less than an instance, and runs for every volume.
    static boolean isIntact(ClusterView view) {
        for (Presence presence : view.online().values()) {
            if (!presence.links().unreachable().isEmpty()) {
                return false;
            }
        }
        return true;
    }

    /// Returns the hosts to which the link of a host is broken.
    public Set<String> cutFrom(String host) {
        return Set.copyOf(broken.getOrDefault(host, Set.of()));
    }

    /// Whether a host has a lease, but no link to most of the others. One broken link isolates neither end.
    public boolean isIsolated(String host) {
        return 2 * cutFrom(host).size() > Math.max(2, view.online().size() - 1);
    }

    /// Returns the hosts that report that they cannot reach a host. One that has just crashed reports nothing.
    public Set<String> reporters(String host) {
        return cutFrom(host).stream()
                .filter(other -> links(other).unreachable().contains(host))
                .collect(Collectors.toSet());
    }

    /// Returns what a host has published.
    public Links links(String host) {
        Presence presence = view.online().get(host);
        return presence == null ? Links.INTACT : presence.links();
    }

    /// Returns the cost of the present primary. It is never higher than [#costAsSuccessor], so each switchover to a
    /// cheaper successor lowers both, and the role cannot return while the reports stay the same.
    Cost costAsPrimary(String host, VolumeRecord volume) {
        return cost(host, volume, reporters(host));
    }

    Cost costAsSuccessor(String host, VolumeRecord volume) {
        return cost(host, volume, cutFrom(host));
    }

    private Cost cost(String host, VolumeRecord volume, Set<String> cut) {
        return new Cost(
                count(cut, other -> links(other).written().contains(volume.id())),
                count(cut, other -> links(other).used().contains(volume.id())),
                view.mode(host) != HostRecord.Mode.ACTIVE,
                count(cut, volume.hosts()::contains),
                cut.size());
    }

    private static long count(Set<String> hosts, Predicate<String> counted) {
        return hosts.stream().filter(counted).count();
    }
}
