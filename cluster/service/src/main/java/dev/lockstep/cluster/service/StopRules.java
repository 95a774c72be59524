package dev.lockstep.cluster.service;

import dev.lockstep.colo.machine.Membership;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;

/// Decides whether a volume needs a stopping host, without I/O, clocks or threads.
final class StopRules {
    private StopRules() {}

    /// Whether a volume accepts writes with a host, and would not without it. A member can leave only while etcd
    /// has its majority, so the host of an etcd member is needed even if it has no replica.
    ///
    /// @param others the other hosts that serve, and have not begun to leave
    /// @param etcdHosts for each member of etcd, the hosts at its address. A member elsewhere counts as running
    static boolean isNeeded(String self, Set<String> others, Membership volume, List<List<String>> etcdHosts) {
        boolean isInSync = volume.inSync().contains(self);
        Set<String> replicas = volume.inSync().stream().filter(others::contains).collect(Collectors.toSet());
        if (replicas.size() + (isInSync ? 1 : 0) < volume.minimum()) {
            return false;
        }
        boolean runsEtcd = etcdHosts.stream().anyMatch(hosts -> hosts.contains(self));
        return replicas.size() < volume.minimum() || ((isInSync || runsEtcd) && !hasMajority(others, etcdHosts));
    }

    /// Whether a volume accepts writes, and etcd has its majority, when only some hosts remain.
    static boolean serves(Set<String> others, Membership volume, List<List<String>> etcdHosts) {
        return volume.inSync().stream().filter(others::contains).count() >= volume.minimum()
                && hasMajority(others, etcdHosts);
    }

    private static boolean hasMajority(Set<String> others, List<List<String>> etcdHosts) {
        long members = etcdHosts.stream()
                .filter(hosts -> hosts.isEmpty() || hosts.stream().anyMatch(others::contains))
                .count();
        return 2 * members > etcdHosts.size();
    }
}
