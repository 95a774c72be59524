package dev.lockstep.cluster.report;

import com.fasterxml.jackson.annotation.JsonEnumDefaultValue;
import dev.lockstep.cluster.report.Problem.Severity;
import java.util.List;
import java.util.Locale;

/// A kind of cause of a [Problem], or of effect on a volume or a guest. An effect without a known cause is a problem
/// of its own kind.
public enum ProblemKind {
    // The effects, worst first.
    UNAVAILABLE(Severity.CRITICAL, "volume %s is unavailable", "%d volumes are unavailable"),
    STRANDED(Severity.CRITICAL, "volume %s has waiting clients", "%d volumes have waiting clients"),
    NO_SPACE(Severity.CRITICAL, "volume %s is out of space", "%d volumes are out of space"),
    GUEST_LOST(Severity.CRITICAL, "guest %s is lost", "%d guests are lost"),
    GUEST_BLOCKED(Severity.CRITICAL, "guest %s cannot run", "%d guests cannot run"),
    LOST_BLOCKS(Severity.CRITICAL, "volume %s has lost blocks", "%d volumes have lost blocks"),
    SPLIT_BRAIN(Severity.CRITICAL, "volume %s has a diverged copy", "%d volumes have a diverged copy"),
    DIFFERENCE(Severity.CRITICAL, "volume %s has failed its scrub", "%d volumes have failed their scrub"),
    LOCKED(Severity.WARNING, "volume %s is locked", "%d volumes are locked"),
    DEGRADED(Severity.WARNING, "volume %s is degraded", "%d volumes are degraded"),
    REBUILDING(Severity.WARNING, "volume %s is rebuilding", "%d volumes are rebuilding"),
    REPLICA(Severity.WARNING, "volume %s has a replica to check", "%d volumes have a replica to check"),
    NO_RECORD(Severity.WARNING, "volume %s cannot fail over", "%d volumes cannot fail over"),
    NO_HOST(Severity.WARNING, "volume %s cannot be rebuilt", "%d volumes cannot be rebuilt"),
    SNAPSHOT_COPIES(Severity.WARNING, "volume %s lacks snapshot copies", "%d volumes lack snapshot copies"),
    SNAPSHOTS(Severity.WARNING, "volume %s has snapshots to check", "%d volumes have snapshots to check"),
    GUEST(Severity.WARNING, "guest %s needs attention", "%d guests need attention"),
    MISPLACED(Severity.WARNING, "volume %s is changing drives", "%d volumes are changing drives"),
    SHARED_ZONE(Severity.WARNING, "volume %s is not spread over zones", "%d volumes are not spread over zones"),
    SCRUB_OVERDUE(Severity.WARNING, "volume %s is overdue for a scrub", "%d volumes are overdue for a scrub"),
    GUEST_NOTICE(Severity.NOTICE, "guest %s", "%d guests"),
    MOVING(Severity.NOTICE),

    // The causes.
    /// This host can change nothing, as during an outage of etcd.
    CLUSTER_UNAVAILABLE(Severity.CRITICAL),
    CATALOG(Severity.WARNING),
    HOST_OFFLINE(Severity.WARNING),
    NO_LEASE(Severity.WARNING),
    POOL_FAILED(Severity.WARNING),
    POOL_FULL(Severity.WARNING),
    DRIVE_FAILED(Severity.WARNING),
    DRIVE_REMOVAL(Severity.WARNING),
    FAILING_DRIVE(Severity.WARNING),
    ORPHANS(Severity.WARNING),
    LINKS(Severity.WARNING),
    SHUTDOWN(Severity.WARNING),
    ETCD(Severity.WARNING),
    KEY(Severity.WARNING),
    MOUNT(Severity.WARNING),
    BACKUP_SCHEDULE(Severity.WARNING),
    SNAPSHOT_SCHEDULE(Severity.WARNING),
    RESTORE(Severity.WARNING),
    ETCD_EXPOSED(Severity.NOTICE),
    REBALANCING(Severity.NOTICE),
    CHECKSUMS(Severity.NOTICE, "volume %s has unchecked data", "%d volumes have unchecked data"),
    /// A kind that this release does not know.
    @JsonEnumDefaultValue
    OTHER(Severity.WARNING);

    private final Severity severity;
    private final String one;
    private final String many;

    ProblemKind(Severity severity) {
        this(severity, "", "");
    }

    ProblemKind(Severity severity, String one, String many) {
        this.severity = severity;
        this.one = one;
        this.many = many;
    }

    /// Returns the kind for the notes on schedules of a kind, such as `backup`.
    public static ProblemKind ofSchedule(String kind) {
        return switch (kind) {
            case "backup" -> BACKUP_SCHEDULE;
            case "snapshot" -> SNAPSHOT_SCHEDULE;
            default -> OTHER;
        };
    }

    public Severity severity() {
        return severity;
    }

    public boolean isOfGuests() {
        return this == GUEST_LOST || this == GUEST_BLOCKED || this == GUEST || this == GUEST_NOTICE;
    }

    /// Returns a clause for an effect, such as `3 volumes are degraded`.
    public String describe(List<String> names) {
        return names.size() == 1 ? one.formatted(names.getFirst()) : many.formatted(names.size());
    }

    @Override
    public String toString() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
