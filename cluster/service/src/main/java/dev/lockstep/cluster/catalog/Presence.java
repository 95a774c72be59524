package dev.lockstep.cluster.catalog;

import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// What a running host publishes under its lease. It is rewritten only after a significant change.
///
/// @param freeBytes the free space of its emptiest drive, to within about 10 %; 0 if none takes new replicas
/// @param poolFault why none of its drives can be used; null if one can
/// @param failedVolumes the IDs of the volumes whose replica has not been running, has lacked space or has been cut off
///     from its primary for `replace-after`
/// @param newerCatalog a version above etcd's if etcd lacks changes that the host has seen; otherwise 0
/// @param drives by ID
public record Presence(
        long freeBytes,
        @Nullable String poolFault,
        Set<String> failedVolumes,
        long newerCatalog,
        HostVersion version,
        Links links,
        Map<String, DriveReport> drives) {
    public Presence {
        failedVolumes = Sorted.copyOf(failedVolumes);
        // The presence of a host that is too old must be readable, so that the host is reported.
        version = Objects.requireNonNullElse(version, HostVersion.FIRST);
        links = Objects.requireNonNullElse(links, Links.INTACT);
        drives = Sorted.copyOf(Objects.requireNonNullElse(drives, Map.of()));
    }

    /// Creates the presence of a host that runs this release.
    public Presence(long freeBytes, @Nullable String poolFault, Set<String> failedVolumes, long newerCatalog) {
        this(freeBytes, poolFault, failedVolumes, newerCatalog, HostVersion.CURRENT, Links.INTACT, Map.of());
    }

    public Presence withLinks(Links next) {
        return new Presence(freeBytes, poolFault, failedVolumes, newerCatalog, version, next, drives);
    }

    public Presence withDrives(Map<String, DriveReport> next) {
        return new Presence(freeBytes, poolFault, failedVolumes, newerCatalog, version, links, next);
    }
}
