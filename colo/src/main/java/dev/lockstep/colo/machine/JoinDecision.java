package dev.lockstep.colo.machine;

import java.util.Optional;

/// Whether and how a session begins, from the records of the two nodes.
///
/// Both nodes decide with the same records: the primary before it stores anything, and the secondary
/// again before it accepts.
///
/// @hidden
public sealed interface JoinDecision {
    /// The disks are equal: they have the same generation, and both nodes stopped cleanly.
    record Resume() implements JoinDecision {}

    /// The operator confirms that the disks are equal.
    record Trust() implements JoinDecision {}

    /// The primary's disk is copied over the secondary's.
    record FullSync() implements JoinDecision {}

    /// No session begins.
    ///
    /// @param splitBrain whether each disk has writes that the other lacks
    record Refuse(String reason, boolean splitBrain) implements JoinDecision {}

    /// Decides on a join.
    ///
    /// @param force whether the operator allows overwriting a history that only the secondary holds
    static JoinDecision decide(
            Optional<DurableRecord> primary, Optional<DurableRecord> secondary, SyncMode sync, boolean force) {
        if (sync == SyncMode.UNSPECIFIED) {
            String obstacle = obstacleToResuming(primary, secondary);
            return obstacle.isEmpty()
                    ? new Resume()
                    : new Refuse(
                            obstacle
                                    + "; pass --sync full to copy the primary's disk over the secondary's, or --sync none if both disks are equal",
                            false);
        }
        String loss = lossByOverwriting(primary, secondary);
        if (!loss.isEmpty() && !force) {
            return new Refuse(
                    loss
                            + "; to keep it, fail over to the secondary or start it as the primary; to overwrite it, pass --force",
                    loss.startsWith("split brain"));
        }
        return sync == SyncMode.FULL ? new FullSync() : new Trust();
    }

    private static String obstacleToResuming(Optional<DurableRecord> primary, Optional<DurableRecord> secondary) {
        if (primary.isEmpty() || secondary.isEmpty()) {
            return primary.isEmpty() && secondary.isEmpty()
                    ? "these two disks were never a pair"
                    : "the %s was never in a pair".formatted(primary.isEmpty() ? "primary" : "secondary");
        }
        DurableRecord ours = primary.get();
        DurableRecord theirs = secondary.get();
        if (!ours.identity().pair().equals(theirs.identity().pair())) {
            return "the two disks belong to different pairs";
        }
        String obstacle = obstacleIn("primary", ours);
        if (obstacle.isEmpty()) {
            obstacle = obstacleIn("secondary", theirs);
        }
        if (!obstacle.isEmpty()) {
            return obstacle;
        }
        if (!ours.identity().generation().equals(theirs.identity().generation())) {
            return "the two disks hold different generations";
        }
        // The reply to the last checkpoint may have been lost.
        if (Math.abs(ours.epoch() - theirs.epoch()) > 1) {
            return "the primary is at checkpoint %d, and the secondary at %d".formatted(ours.epoch(), theirs.epoch());
        }
        return ours.standing() == theirs.standing() ? "both disks claim the same role" : "";
    }

    /// Returns why one record rules out resuming, or an empty string.
    private static String obstacleIn(String role, DurableRecord record) {
        return switch (record.standing()) {
            case ALONE -> "the %s's disk has writes that its peer lacks".formatted(role);
            case PROMOTED -> "the %s was promoted and continued alone".formatted(role);
            case FAILING_OVER -> "the %s is in the middle of a failover".formatted(role);
            case STALE -> "the %s is outdated".formatted(role);
            case INCONSISTENT -> "the %s's disk is inconsistent".formatted(role);
            case PAIRED, FOLLOWING, CHECKPOINTING ->
                record.open()
                        ? "the %s was not stopped cleanly or its disk has changed, so the disks may differ"
                                .formatted(role)
                        : "";
        };
    }

    /// Returns what only the secondary holds, or an empty string.
    private static String lossByOverwriting(Optional<DurableRecord> primary, Optional<DurableRecord> secondary) {
        if (secondary.isEmpty() || secondary.get().standing() == Standing.INCONSISTENT) {
            return "";
        }
        DurableRecord theirs = secondary.get();
        if (primary.isEmpty()) {
            return "the secondary's disk belongs to a pair that the primary's disk was never in";
        }
        DurableRecord ours = primary.get();
        if (!ours.identity().pair().equals(theirs.identity().pair())) {
            return "the secondary's disk belongs to a different pair";
        }
        if (theirs.identity().descendsFrom(ours.identity())) {
            return "the secondary is newer than the primary";
        }
        if (!ours.identity().contains(theirs.identity())) {
            return "split brain: the secondary has diverged and has writes that the primary lacks";
        }
        if (ours.role() == Role.SECONDARY && theirs.role() == Role.PRIMARY) {
            return "the secondary's disk was the primary's until now";
        }
        return "";
    }
}
