package dev.lockstep.cluster.guest;

import java.util.Map;
import java.util.Set;

/// What [GuestRules] need to know about a guest's volumes, the other guests and the cluster.
///
/// @param storage the state of its volumes on the deciding host
/// @param hostAnswers whether the guest's host has power and a network, but refuses connections to its service
/// @param excluded the hosts that must not take it. If its own host is one, it must leave that
/// @param rivalHosts the hosts of the guests from which it is to be kept apart
/// @param yields whether it shares its host with such a guest, and is the one that moves
/// @param missingReplicas for each host, how many of the guest's volumes have no replica in sync there. On the
///     guest's own host, a replica counts even if it is not in sync. An absent host lacks none
public record GuestContext(
        Storage storage,
        Shutdown shutdown,
        boolean hostAnswers,
        Set<String> excluded,
        Set<String> rivalHosts,
        boolean yields,
        Map<String, Integer> missingReplicas) {
    /// In ascending order of severity.
    public enum Storage {
        SERVING,
        UNAVAILABLE,
        /// A volume repeats a write that has found no space, because QEMU would not pause the guest for it.
        FULL,
        /// A volume repeats a request that has failed for another reason.
        FAILING,
        /// A volume lacks writes that the running instance takes for complete.
        WRITES_LOST
    }

    /// What `cluster shutdown` requires of the guest.
    enum Shutdown {
        NONE,
        /// It must not start or move, and keeps running until the guests that start after it are off.
        WAIT,
        SHUT_DOWN,
        POWER_OFF
    }

    /// Rates a host for the guest; lower is better. A rival outweighs any number of replicas.
    int cost(String host) {
        return (rivalHosts.contains(host) ? Short.MAX_VALUE : 0) + missingReplicas.getOrDefault(host, 0);
    }
}
