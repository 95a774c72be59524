package dev.lockstep.cluster.catalog;

import java.util.Locale;

/// The party that has made a `VolumeClaim`, and that ends it.
public enum ClaimOwner {
    /// Uses `volume mount` or `volume map`.
    OPERATOR,
    /// Uses the CSI driver.
    ORCHESTRATOR;

    /// Begins the name of each volume and snapshot that the CSI driver creates.
    public static final String CSI_PREFIX = "csi-";

    /// Returns the probable owner of a claim for which none is recorded.
    public static ClaimOwner presume(String volume) {
        return volume.startsWith(CSI_PREFIX) ? ORCHESTRATOR : OPERATOR;
    }

    /// Returns the clause that names a volume's holder.
    public String describeHolder(String volume, String holder) {
        return "the volume %s is held by %s%s"
                .formatted(volume, holder, this == ORCHESTRATOR ? " for an orchestrator" : "");
    }

    /// Returns the cause and the ordinary remedy for an operation that a claim of this owner prevents.
    public String describeRelease(String volume, String holder) {
        return describeHolder(volume, holder)
                + (this == ORCHESTRATOR
                        ? "; stop its pod or task, and wait until the orchestrator has detached it"
                        : "; run `lockstep volume unmount %s` there".formatted(volume));
    }

    /// Returns [#describeRelease], and the remedy for a claim that its owner cannot end.
    public String describe(String volume, String holder) {
        return describeRelease(volume, holder)
                + (this == ORCHESTRATOR
                        ? ". If the orchestrator is gone, run `lockstep volume unmap %s --force`".formatted(volume)
                        : ", or `lockstep volume unmap %s --force` if that host is lost".formatted(volume));
    }

    @Override
    public String toString() {
        return name().toLowerCase(Locale.ROOT);
    }
}
