package dev.lockstep.cluster.catalog;

import java.util.Set;

/// The hosts that one host cannot reach, and the clients that this may concern.
///
/// @param unreachable the hosts that hold a lease, and have not answered it for several seconds
/// @param used the IDs of the volumes that have clients on this host, and a replica on an unreachable one
/// @param written those of them that this host writes to
public record Links(Set<String> unreachable, Set<String> used, Set<String> written) {
    /// The links of a host that reaches every other one.
    public static final Links INTACT = new Links(Set.of(), Set.of(), Set.of());

    public Links {
        unreachable = Sorted.copyOf(unreachable);
        used = Sorted.copyOf(used);
        written = Sorted.copyOf(written);
    }
}
