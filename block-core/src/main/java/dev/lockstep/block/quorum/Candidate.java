package dev.lockstep.block.quorum;

import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.quorum.Admission.Claim;
import dev.lockstep.block.quorum.Admission.Recency;
import org.jspecify.annotations.Nullable;

/// An open child whose [Admission] is not final, and what its [Survey] has found. It takes part in a [Ballot] while
/// the child itself is offline. The survey guards the fields that are not volatile.
final class Candidate extends Participant {
    final Voter voter;
    volatile Claim claim;

    /// Null if the child has stayed open.
    final @Nullable Arrival arrival;

    /// What clients have written since a stranger was added. The lock of the [Ledger] guards it.
    final RangeSet written = new RangeSet();

    /// The repairs that await its admission. The lock of the [Ledger] guards it.
    final RangeSet postponed = new RangeSet();

    /// Where the child differs or could not be read.
    final RangeSet suspect = new RangeSet();

    /// What has been carried out last.
    volatile @Nullable Admission decision;

    volatile boolean isBlank;
    volatile Recency recency = Recency.PLAUSIBLE;

    /// What the quorum has in the first sector in which the child differs.
    Fingerprints.@Nullable Fingerprint expected;

    /// Whether the operator has added it to the running quorum, and so expects it to be written.
    boolean isAdded;

    /// Whether it has data that the quorum has written recently.
    boolean hasRecentWrite;

    /// Whether more than its name connects it with the state: an identity, or a content that the disk has had.
    boolean isFamiliar;

    /// What it had missed when the first write was withheld from it; null until then. Only these ranges explain a
    /// difference. The lock of the [Ledger] guards it.
    @Nullable
    RangeSet missedBefore;

    volatile long sharedBytes;
    volatile long differingBytes;

    /// Whether a current child has other data anywhere, with or without an explanation.
    volatile boolean isContradicted;

    /// Whether one sector, in which a minority has data, has not been counted against this blank child.
    boolean hasIgnoredSector;

    /// Whether it lacks a recorded write, but may have received a later one of which the state does not know.
    boolean mayBeNewer;

    Candidate(Voter voter, Claim claim, @Nullable Arrival arrival) {
        this.voter = voter;
        this.claim = claim;
        this.arrival = arrival;
        isBlank = claim.needsSurvey() || (arrival != null && arrival.isBlank());
    }

    Admission admission(boolean isComplete) {
        Recency found = mayBeNewer && !isBlank ? Recency.DISPUTED : recency;
        return Admission.of(claim, new Admission.Evidence(isComplete, isBlank, sharedBytes, differingBytes, found));
    }

    String identity() {
        return (arrival == null ? voter.image : arrival.image()).identity();
    }

    boolean isAdmitted() {
        Admission last = decision;
        return last != null && last.isWritten();
    }

    /// Whether it may be another disk, because only its name identifies it and it differs or cannot be compared.
    boolean isDoubtful() {
        return claim == Claim.NAMED && (differingBytes > 0 || !isOnline());
    }

    /// Whether it is in use, and has all the evidence that its quorum could have stored for it.
    boolean isPlausible(ChildIo io) {
        return isAdmitted() && (isFamiliar || !io.store.isStarted());
    }

    /// Whether the evidence calls for another decision. A child that is in use stays so until that is final.
    boolean isDue(boolean isComplete) {
        Admission next = admission(isComplete);
        return !isOnline() || (next != decision && !(next == Admission.WAIT && isAdmitted()));
    }

    /// Returns the weight of the child's contents. The children with the highest rank define the disk; 0 never does.
    int rank() {
        if (claim == Claim.STRANGER
                || claim == Claim.EXPENDABLE
                || recency == Recency.BEHIND
                || recency == Recency.DISPUTED) {
            return 0;
        }
        return isBlank ? 1 : claim == Claim.UNMODIFIED ? 4 : claim == Claim.IDENTIFIED ? 3 : 2;
    }

    @Override
    public String toString() {
        return voter.toString();
    }
}
