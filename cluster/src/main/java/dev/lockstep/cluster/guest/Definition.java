package dev.lockstep.cluster.guest;

import java.util.Set;

/// The part of a guest's record that describes its domain.
///
/// @param volumes the volumes that the domain writes to
/// @param restartAfterSeconds how long the guest's host must be away before another host takes the guest
/// @hidden
public record Definition(
        String name, String uuid, String xml, long memoryBytes, Set<String> volumes, int restartAfterSeconds) {
    public Definition {
        volumes = Set.copyOf(volumes);
    }

    static Definition of(DomainXml domain, int restartAfterSeconds) {
        return new Definition(
                domain.name(),
                domain.uuid(),
                domain.text(),
                domain.memoryBytes(),
                domain.volumes(),
                restartAfterSeconds);
    }

    Definition withRestartAfter(int seconds) {
        return new Definition(name, uuid, xml, memoryBytes, volumes, seconds);
    }
}
