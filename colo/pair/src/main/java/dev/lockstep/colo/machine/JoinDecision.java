package dev.lockstep.colo.machine;

import java.util.Optional;

/// Whether and how a session begins, from the records of the two nodes.
///
/// Both nodes decide with the same records: the primary before it stores anything, and the secondary
/// again before it accepts.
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

    /// What a secondary holds that a join would overwrite.
    enum Loss {
        FOREIGN_PAIR("the secondary's disk belongs to a pair that the primary's disk was never in"),
        OTHER_PAIR("the secondary's disk belongs to a different pair"),
        NEWER_WRITES("the secondary is newer than the primary"),
        DIVERGED_WRITES("split brain: the secondary has diverged and has writes that the primary lacks"),
        FORMER_PRIMARY("the secondary's disk was the primary's until now");

        private final String description;

        Loss(String description) {
            this.description = description;
        }
    }

    /// Whether two records prove that their disks are equal.
    static boolean resumes(DurableRecord primary, DurableRecord secondary) {
        return obstacleToResuming(Optional.of(primary), Optional.of(secondary)).isEmpty();
    }

    /// Decides on a join.
    ///
    /// @param force whether the operator allows overwriting a history that only the secondary holds
    static JoinDecision decide(
            Optional<DurableRecord> primary, Optional<DurableRecord> secondary, SyncMode sync, boolean force) {
        if (sync == SyncMode.UNSPECIFIED) {
            return obstacleToResuming(primary, secondary)
                    .<JoinDecision>map(obstacle -> new Refuse(
                            obstacle
                                    + "; pass --sync full to copy the primary's disk over the secondary's, or --sync none if both disks are equal",
                            /* splitBrain= */ false))
                    .orElseGet(Resume::new);
        }
        Optional<Loss> loss = lossByOverwriting(primary, secondary);
        if (loss.isPresent() && !force) {
            return new Refuse(
                    loss.get().description
                            + "; to keep it, fail over to the secondary or start it as the primary; to overwrite it, pass --force",
                    loss.get() == Loss.DIVERGED_WRITES);
        }
        return sync == SyncMode.FULL ? new FullSync() : new Trust();
    }

    private static Optional<String> obstacleToResuming(
            Optional<DurableRecord> primary, Optional<DurableRecord> secondary) {
        if (primary.isEmpty() || secondary.isEmpty()) {
            return Optional.of(
                    primary.isEmpty() && secondary.isEmpty()
                            ? "these two disks were never a pair"
                            : "the %s was never in a pair".formatted(primary.isEmpty() ? "primary" : "secondary"));
        }
        DurableRecord ours = primary.get();
        DurableRecord theirs = secondary.get();
        if (!ours.identity().pair().equals(theirs.identity().pair())) {
            return Optional.of("the two disks belong to different pairs");
        }
        Optional<String> obstacle = obstacleIn("primary", ours).or(() -> obstacleIn("secondary", theirs));
        if (obstacle.isPresent()) {
            return obstacle;
        }
        if (!ours.identity().generation().equals(theirs.identity().generation())) {
            return Optional.of("the two disks hold different generations");
        }
        // The reply to the last checkpoint may have been lost.
        if (Math.abs(ours.epoch() - theirs.epoch()) > 1) {
            return Optional.of(
                    "the primary is at checkpoint %d, and the secondary at %d".formatted(ours.epoch(), theirs.epoch()));
        }
        return Optional.of("both disks claim the same role").filter(_ -> ours.standing() == theirs.standing());
    }

    /// Returns why one record rules out resuming.
    private static Optional<String> obstacleIn(String role, DurableRecord record) {
        if (record.isShared() && !record.open()) {
            return Optional.empty();
        }
        return Optional.of(
                switch (record.standing()) {
                    case ALONE -> "the %s's disk has writes that its peer lacks".formatted(role);
                    case PROMOTED -> "the %s was promoted and continued alone".formatted(role);
                    case FAILING_OVER -> "the %s is in the middle of a failover".formatted(role);
                    case STALE -> "the %s is outdated".formatted(role);
                    case INCONSISTENT -> "the %s's disk is inconsistent".formatted(role);
                    case PAIRED, FOLLOWING, CHECKPOINTING ->
                        "the %s was not stopped cleanly or its disk has changed, so the disks may differ"
                                .formatted(role);
                });
    }

    private static Optional<Loss> lossByOverwriting(
            Optional<DurableRecord> primary, Optional<DurableRecord> secondary) {
        if (secondary.isEmpty() || secondary.get().standing() == Standing.INCONSISTENT) {
            return Optional.empty();
        }
        DurableRecord theirs = secondary.get();
        if (primary.isEmpty()) {
            return Optional.of(Loss.FOREIGN_PAIR);
        }
        DurableRecord ours = primary.get();
        if (!ours.identity().pair().equals(theirs.identity().pair())) {
            return Optional.of(Loss.OTHER_PAIR);
        }
        if (theirs.identity().descendsFrom(ours.identity())) {
            return Optional.of(Loss.NEWER_WRITES);
        }
        if (!ours.identity().contains(theirs.identity())) {
            return Optional.of(Loss.DIVERGED_WRITES);
        }
        return Optional.of(Loss.FORMER_PRIMARY)
                .filter(_ -> ours.role() == Role.SECONDARY && theirs.role() == Role.PRIMARY);
    }
}
