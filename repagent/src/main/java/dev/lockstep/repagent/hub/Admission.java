package dev.lockstep.repagent.hub;

import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.repagent.Message.HistoryRes;
import dev.lockstep.repagent.Position;
import dev.lockstep.repagent.Protocol;
import java.util.UUID;

/// The rule that decides whether an agent's disk and the hub's replica may overwrite each other. It does no I/O.
///
/// @param generation the generation that the hub expects of the source
/// @param confirmed the sequence number up to which the replicas are durable
/// @param isRecovered whether the machine runs on the hub, so that the agent's disks would be overwritten
record Admission(UUID generation, long confirmed, boolean isRecovered) {
    /// With fewer samples than this, one small outside write can change most of them.
    private static final int SIGNIFICANT_SAMPLES = 32;

    /// The result for one volume. For a machine, the last constant among its volumes applies.
    enum Verdict {
        /// The write-intent bitmap covers all differences.
        RESUME(""),
        /// The disk continues the replica's history, but may differ anywhere.
        COMPARE(""),
        /// The disk resembles the replica, but may be another one. It is compared under a [HistoryHold].
        UNPROVEN(""),
        /// The disk is the one that the machine was failed over from.
        FAIL_BACK(""),
        UNKNOWN("has no common history with the replica"),
        REPLACED("was replaced or mostly overwritten"),
        BLANK("is blank"),
        SUPERSEDED("is an older copy of the disk that was last replicated"),
        INCONSISTENT(
                "is inconsistent: a failback from another hub is unfinished. Connect the agent to that hub if it still exists"),
        AHEAD("has replicated writes that this hub has lost"),
        /// The failover that the hub knows is out of date, so the agent's guest must keep running.
        FAILED_BACK("has been the source again since the failover");

        /// Why the operator must decide, as a predicate of the disk; empty if there is no doubt.
        final String doubt;

        Verdict(String doubt) {
            this.doubt = doubt;
        }

        boolean isInDoubt() {
            return compareTo(FAIL_BACK) > 0;
        }
    }

    /// Decides on a volume that both sides have.
    ///
    /// @param known the position that the source is known to have stored
    /// @param samples the number of samples that the agent was asked to compare
    Verdict decide(Position known, HistoryRes disk, int samples) {
        Position found = disk.position();
        boolean isCurrent = disk.generation().equals(generation);
        boolean isNew = disk.generation().equals(WriteIntentFile.NOTHING);
        boolean hasTokens = known.token() != 0 && found.token() != 0;
        boolean isBlank = disk.equal() == 0 && 2L * disk.zeroed() > samples;
        // A bitmap with everything marked fits any disk.
        boolean isMostlyDifferent = isMost(disk.different(), samples);
        Verdict compare = isMostlyDifferent ? Verdict.UNPROVEN : Verdict.COMPARE;
        if (hasTokens && found.history() != known.history()) {
            return Verdict.UNKNOWN;
        }
        if (known.token() != 0 && found.isBefore(known) && (hasTokens || !isNew)) {
            return Verdict.SUPERSEDED;
        }
        if (disk.generation().equals(Protocol.RETURNING)) {
            if (isRecovered) {
                return hasTokens || found.token() == 0 ? Verdict.FAIL_BACK : Verdict.UNKNOWN;
            }
            // With the token of the hub's last connection, only the handover was lost.
            return found.token() != known.token() ? Verdict.INCONSISTENT : isBlank ? Verdict.BLANK : compare;
        }
        if (isBlank) {
            return Verdict.BLANK;
        }
        if (!hasTokens && !isCurrent) {
            return !isRecovered && 2L * disk.equal() >= samples ? Verdict.UNPROVEN : Verdict.UNKNOWN;
        }
        if (!isCurrent) {
            // The hub's last source has not had a connection since the failover, so it is still deposed.
            boolean hasFailedBack = !isNew && found.token() != known.token();
            return !isRecovered ? compare : hasFailedBack ? Verdict.FAILED_BACK : Verdict.UNKNOWN;
        }
        if (found.acknowledged() > confirmed) {
            return isRecovered ? Verdict.AHEAD : Verdict.COMPARE;
        }
        if (isRecovered) {
            // No journal can undo a failback.
            boolean isForeign = 2L * disk.untracked() > samples || (isMostlyDifferent && disk.different() == samples);
            return isForeign ? Verdict.REPLACED : Verdict.FAIL_BACK;
        }
        if (isMost(disk.untracked(), samples)) {
            return Verdict.REPLACED;
        }
        return disk.untracked() > 0 || isMostlyDifferent ? Verdict.UNPROVEN : Verdict.RESUME;
    }

    /// Decides on a volume whose first sync is incomplete. Its few samples may all be writes that a power cut on the
    /// source has undone, so they do not outweigh a current bitmap.
    Verdict decideInFirstSync(Position known, HistoryRes disk, int samples) {
        Verdict verdict = decide(known, disk, samples);
        boolean isExplained =
                disk.generation().equals(generation) && disk.untracked() == 0 && samples < SIGNIFICANT_SAMPLES;
        return verdict != Verdict.BLANK || !isExplained ? verdict : isRecovered ? Verdict.FAIL_BACK : Verdict.COMPARE;
    }

    /// Whether a count is more than half of a significant number of samples.
    static boolean isMost(long count, int samples) {
        return samples >= SIGNIFICANT_SAMPLES && 2 * count > samples;
    }

    /// Decides on an agent of which only the generation is known. The generation of a handover shares its first half
    /// with the one that the hub stores if it wants the disks to be compared.
    ///
    /// @param hasVolumes whether the hub has a replica of the machine
    /// @param mayHaveDiverged whether the hub may have been restored, or may have had another source
    Verdict decide(UUID found, boolean hasVolumes, boolean mayHaveDiverged) {
        if (!hasVolumes) {
            return found.equals(Protocol.RETURNING) ? Verdict.INCONSISTENT : Verdict.COMPARE;
        }
        boolean isCurrent = found.equals(generation);
        if (isCurrent || found.equals(Protocol.RETURNING)) {
            Verdict current = mayHaveDiverged ? Verdict.COMPARE : Verdict.RESUME;
            // An abandoned target of a failback looks like one that has only missed the handover.
            return isRecovered ? Verdict.FAIL_BACK : isCurrent ? current : Verdict.UNPROVEN;
        }
        boolean isRelated = found.getMostSignificantBits() == generation.getMostSignificantBits();
        return isRelated && !isRecovered ? Verdict.COMPARE : Verdict.UNKNOWN;
    }
}
