package dev.lockstep.cluster.guest;

import java.util.Set;

/// The part of a guest's record that only `guest add` changes.
///
/// @param volumes the volumes that the domain writes to
/// @param restartAfterSeconds how long the guest's host must be away before another host takes the guest
/// @hidden
public record Definition(
        String name, String uuid, String xml, long memoryBytes, Set<String> volumes, int restartAfterSeconds) {
    public Definition {
        volumes = Set.copyOf(volumes);
    }
}
