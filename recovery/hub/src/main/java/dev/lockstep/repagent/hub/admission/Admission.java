package dev.lockstep.repagent.hub.admission;

import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.repagent.FileState;
import dev.lockstep.repagent.Position;
import dev.lockstep.repagent.Protocol;
import java.util.UUID;

/// Decides whether an agent's disk and the hub's replica may overwrite each other. Only the holder of the current token
/// is the source. For a disk without a token, the generation takes the token's place. It does no I/O.
///
/// @param generation the generation that the hub expects of the source
/// @param history the history of the hub's tokens; 0 if it has stored none
/// @param confirmed the sequence number up to which the replicas are durable
/// @param failbackToken the token of the last failback, or 0
/// @param hasReplica whether the hub has a volume of the machine
/// @param isRecovered whether the machine runs on the hub, so that the agent's disks would be overwritten
/// @param isHeld whether an earlier release has admitted disks without proof since the point of the failover
record Admission(
        UUID generation,
        long history,
        long confirmed,
        long failbackToken,
        boolean hasReplica,
        boolean isRecovered,
        boolean isHeld) {
    /// What the hub does. For a machine, the last constant among its volumes applies.
    enum Verdict {
        /// The write-intent bitmap covers all differences.
        RESUME,
        /// The agent compares the disks that have changed, and the hub keeps its last recovery point.
        KEEP_POINT,
        /// The hub has everything compared, and keeps its last recovery point.
        COMPARE,
        /// The hub overwrites the disk.
        FAIL_BACK,
        /// Nothing is copied until the operator consents.
        WAIT
    }

    /// The name of a rule, which the hub logs. For a machine, the last constant among its volumes is logged.
    enum Rule {
        CURRENT_TOKEN(Verdict.RESUME),
        CHANGED_FILES(Verdict.KEEP_POINT),
        NEW_MACHINE(Verdict.COMPARE),
        FORGOTTEN_VOLUME(Verdict.COMPARE),
        OTHER_GENERATION(Verdict.COMPARE),
        RESTORED_HUB(Verdict.COMPARE),
        DEPOSED_SOURCE(Verdict.FAIL_BACK),
        FAILBACK_TARGET(Verdict.FAIL_BACK),
        NO_TOKEN("has no token, so it is new or its file *.repagent is missing"),
        FOREIGN_TOKEN("has the token of another machine, volume or hub"),
        UNKNOWN_GENERATION("has no common history with the replica"),
        STORED_HOLD("was admitted without proof by an earlier release"),
        OTHER_DATA("was replaced, or written without its agent"),
        OLDER_TOKEN("is an older copy of the disk that was last replicated"),
        UNFINISHED_FAILBACK(
                "is inconsistent: a failback from another hub is unfinished. Connect the agent to that hub if it still exists"),
        LOST_WRITES("has replicated writes that this hub has lost"),
        /// The failover that the hub knows is out of date, so the agent's guest must keep running.
        SOURCE_AGAIN("has been the source again since the failover");

        final Verdict verdict;

        /// Why the operator must decide, as a predicate of the disk; empty unless the verdict is to wait.
        final String reason;

        Rule(Verdict verdict) {
            this.verdict = verdict;
            this.reason = "";
        }

        Rule(String reason) {
            this.verdict = Verdict.WAIT;
            this.reason = reason;
        }
    }

    /// What both sides have stored about a disk.
    ///
    /// @param known the position that the source is known to have stored
    /// @param found the position that the agent reports
    record Disk(Position known, Position found, UUID generation, FileState files) {
        boolean isNew() {
            return generation.equals(WriteIntentFile.NOTHING);
        }

        boolean isReturning() {
            return generation.equals(Protocol.RETURNING);
        }

        boolean hasKnownToken() {
            return found.token() == known.token();
        }
    }

    /// Returns the first rule that applies to a disk.
    Rule decide(Disk disk) {
        if (!hasReplica) {
            return disk.isReturning() ? Rule.UNFINISHED_FAILBACK : Rule.NEW_MACHINE;
        }
        if (disk.found.token() == 0 && disk.isNew()) {
            return Rule.NO_TOKEN;
        }
        if (haveTokens(disk) && disk.found.history() != history) {
            return Rule.FOREIGN_TOKEN;
        }
        if (disk.known.token() != 0 && disk.found.isBefore(disk.known)) {
            return Rule.OLDER_TOKEN;
        }
        if (!haveTokens(disk) && !hasRelatedGeneration(disk)) {
            return Rule.UNKNOWN_GENERATION;
        }
        return isRecovered ? decideFailback(disk) : decideReplication(disk);
    }

    private Rule decideReplication(Disk disk) {
        // With the token of the hub's last connection, only the handover was lost.
        if (disk.isReturning() && !disk.hasKnownToken()) {
            return Rule.UNFINISHED_FAILBACK;
        }
        if (!disk.generation.equals(generation)) {
            return Rule.OTHER_GENERATION;
        }
        if (disk.found.acknowledged() > confirmed) {
            return Rule.RESTORED_HUB;
        }
        return disk.files == FileState.UNTOUCHED ? Rule.CURRENT_TOKEN : Rule.CHANGED_FILES;
    }

    /// Only the source of the failover, and a target that has been admitted before, need no consent.
    private Rule decideFailback(Disk disk) {
        if (isHeld) {
            return Rule.STORED_HOLD;
        }
        if (disk.isReturning()) {
            return disk.files == FileState.OTHER_DATA ? Rule.OTHER_DATA : Rule.FAILBACK_TARGET;
        }
        if (!disk.generation.equals(generation) && !wasLastSource(disk)) {
            return disk.isNew() || disk.hasKnownToken() ? Rule.UNKNOWN_GENERATION : Rule.SOURCE_AGAIN;
        }
        if (disk.found.acknowledged() > confirmed) {
            return Rule.LOST_WRITES;
        }
        return disk.files == FileState.OTHER_DATA ? Rule.OTHER_DATA : Rule.DEPOSED_SOURCE;
    }

    /// Whether a disk is known to be the machine's, however old it is.
    boolean isOwn(Disk disk) {
        boolean isRelated = haveTokens(disk) ? disk.found.history() == history : hasRelatedGeneration(disk);
        return isRelated && disk.files != FileState.OTHER_DATA;
    }

    private boolean haveTokens(Disk disk) {
        return history != 0 && disk.found.token() != 0;
    }

    /// The token of a failback does not count, because a restored hub may have forgotten the handover.
    private boolean wasLastSource(Disk disk) {
        return haveTokens(disk) && disk.hasKnownToken() && disk.found.token() != failbackToken;
    }

    /// A generation that replaces another for an agent without tokens keeps its first half.
    private boolean hasRelatedGeneration(Disk disk) {
        return disk.isReturning()
                ? disk.found.token() == 0
                : disk.generation.getMostSignificantBits() == generation.getMostSignificantBits();
    }
}
