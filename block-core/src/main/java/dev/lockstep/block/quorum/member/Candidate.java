package dev.lockstep.block.quorum.member;

import dev.lockstep.block.RangeSet;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.quorum.member.Admission.Evidence;
import dev.lockstep.block.quorum.member.Admission.History;
import dev.lockstep.block.quorum.member.Admission.Likeness;
import dev.lockstep.block.quorum.member.Admission.Link;
import dev.lockstep.block.quorum.member.Admission.Outcome;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.Voter;
import java.util.Set;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// An open child that awaits its [Admission], and the evidence for it.
record Candidate(Arrival arrival, @Nullable Admission declared, Evidence evidence) {
    /// Returns a child with the evidence that needs none of its data.
    ///
    /// @param record the state that the quorum continues
    static Candidate of(ChildIo io, Arrival arrival, Link link, StateRecord record) {
        Admission declared = arrival.voter().isWriteOnly() ? Admission.REPLICA : null;
        History history = history(io, arrival, link, record);
        boolean fits = fits(arrival, link, history, io.ledger.size());
        return new Candidate(arrival, declared, new Evidence(link, history, fits, Likeness.SIMILAR, false));
    }

    /// Returns what connects an image with the entry that its child has been given.
    static Link link(Ledger ledger, Arrival arrival) {
        Voter voter = arrival.voter();
        ChildImage recorded = voter.image;
        ChildImage found = arrival.image();
        FileVersion.Change change = recorded.version().compare(found.version());
        if (change == FileVersion.Change.SAME) {
            return recorded.version().hasTimeOf(found.version()) ? Link.UNCHANGED : Link.IDENTIFIED;
        } else if (change == FileVersion.Change.TOUCHED) {
            return Link.TOUCHED;
        } else if (!voter.wasAdmitted || ledger.isExcluded(found)) {
            return Link.NONE;
        } else if (change == FileVersion.Change.COPIED && (hasStateOfEntry(arrival) || recorded.hasFileNameOf(found))) {
            return Link.UNCHANGED;
        } else if (recorded.isSame(found)) {
            return Link.NAMED;
        }
        return hasStateOfEntry(arrival) ? Link.COPIED : Link.NONE;
    }

    /// Whether the state file beside an image is that of its child's entry. Before version 3, it only lists the entry.
    private static boolean hasStateOfEntry(Arrival arrival) {
        StateCopy.Contents own = arrival.state();
        StateRecord record = own.record();
        return record != null
                && (own.self() == 0 ? record.lists(arrival.voter().image) : own.self() == arrival.voter().id);
    }

    private static History history(ChildIo io, Arrival arrival, Link link, StateRecord record) {
        Voter voter = arrival.voter();
        StateRecord own = arrival.state().record();
        if (link == Link.NONE && voter.former.stream().anyMatch(arrival.image()::isSame)) {
            return History.RETIRED;
        } else if (own == null) {
            return History.CONSISTENT;
        }
        boolean isRecorded = voter.image.version().hasIdentityOf(arrival.image().version());
        boolean isSameQuorum = own.quorum().equals(record.quorum());
        boolean isMajority = io.settings.isMajorityOf(io.ledger.voterCount());
        boolean isIncluded = record.supersedes(own, isMajority) || record.hasSeen(arrival.state());
        if (!isSameQuorum && !isRecorded) {
            return isMajority && isLeftBehind(io, arrival, own) ? History.OLDER : History.OTHER_QUORUM;
        } else if (isFromLaterStart(io, own) && (isMajority || !isIncluded || !hasMemberWithState(io))) {
            return History.TAKEN_OVER;
        } else if (!isIncluded) {
            return History.DIVERGED;
        } else if (link != Link.NONE && (!isSameQuorum || own.sequence() >= voter.stored)) {
            return History.CONSISTENT;
        }
        return isRecorded || arrival.isDescribedByItsState() ? History.OLDER : History.OLDER_STATE;
    }

    private static boolean isFromLaterStart(ChildIo io, StateRecord own) {
        return io.store.isStarted()
                && StateRecord.starts(own.sequence())
                        > StateRecord.starts(io.store.last().sequence());
    }

    /// Whether the server has kept a child with a state file. Any other server has then run without that child, so
    /// its history shows whether it has written.
    private static boolean hasMemberWithState(ChildIo io) {
        return io.ledger.voters().stream().anyMatch(it -> it.isAttached && it.copy != null && it.isInTouch());
    }

    /// Whether the quorum has begun a new state without this child, which had the only one.
    private static boolean isLeftBehind(ChildIo io, Arrival arrival, StateRecord own) {
        return !arrival.voter().wasAdmitted
                && arrival.isDescribedByItsState()
                && io.ledger.voters().stream().anyMatch(it -> it.wasAdmitted && it.copy == null && own.lists(it.image));
    }

    /// Whether the child's state file is the one for which the record lists the valid checksums.
    boolean hasRecordedState() {
        return evidence.history() == History.CONSISTENT && arrival.state().self() == voter().id;
    }

    /// The surplus of a file that another program may have written is not compared, and must not be overwritten.
    private static boolean fits(Arrival arrival, Link link, History history, long diskBytes) {
        boolean isUnknown = link == Link.NONE && history != History.OLDER;
        boolean isTruncated = arrival.size() < diskBytes && isUnknown && !arrival.isBlank();
        return link.isIntact() || !(isTruncated || arrival.exceeds(Math.max(diskBytes, arrival.voter().length)));
    }

    Voter voter() {
        return arrival.voter();
    }

    Admission admission() {
        return Admission.of(declared, evidence);
    }

    Outcome outcome() {
        return admission().outcome;
    }

    /// Declares the rule that applies to the child, unless it is a replica.
    Candidate as(Admission rule) {
        return declared == null ? new Candidate(arrival, rule, evidence) : this;
    }

    Candidate with(Likeness likeness, boolean isSetChanged) {
        var found = new Evidence(evidence.link(), evidence.history(), evidence.fits(), likeness, isSetChanged);
        return new Candidate(arrival, declared, found);
    }

    /// Whether the child stays current where no other child is. Without identities, a new name is no proof against it.
    boolean keepsUniqueRanges() {
        boolean mayBeRecorded = evidence.link() != Link.NONE
                || (voter().wasAdmitted
                        && voter().image.version().compare(arrival.image().version()) == FileVersion.Change.UNKNOWN);
        return outcome() == Outcome.RESUME
                || (outcome() == Outcome.COMPARE && mayBeRecorded && evidence.likeness() != Likeness.DIFFERENT);
    }

    /// The missed writes do not excuse an excluded image, unless it has the child's own name and may be that child
    /// again.
    ContentCheck.Subject subject(Ledger ledger) {
        boolean isOther = ledger.isExcluded(arrival.image()) && !voter().image.isSame(arrival.image());
        Supplier<RangeSet> explained = () -> isOther ? ledger.unsettled(0, ledger.size()) : ledger.explained(voter());
        boolean isKnown = Set.of(Link.UNCHANGED, Link.IDENTIFIED, Link.TOUCHED).contains(evidence.link());
        return new ContentCheck.Subject(voter(), trust(), explained, arrival.isUnwritten(), isKnown);
    }

    /// Returns the child's link, unless its state file contradicts that.
    Link trust() {
        return evidence.history() == History.CONSISTENT ? evidence.link() : Link.NONE;
    }

    private String disproof(long diskBytes) {
        if (evidence.history() == History.RETIRED) {
            return "has been replaced by " + voter().image.place();
        } else if (evidence.history() == History.OTHER_QUORUM) {
            return "belongs to another quorum, as %s shows".formatted(arrival.copy());
        }
        return evidence.link() == Link.TOUCHED
                ? "was extended from %d to %d bytes by another program".formatted(diskBytes, arrival.size())
                : "has %d bytes instead of %d, so the children differ in size".formatted(arrival.size(), diskBytes);
    }

    /// Returns why a rejected child is rejected.
    ///
    /// @param differences see [ContentCheck#differences]
    String objection(long diskBytes, RangeSet differences) {
        return switch (admission()) {
            case SECOND_WRITER -> "has been taken over by another server of this quorum";
            case DIVERGED -> "may have writes that the other children lack";
            case FOREIGN -> disproof(diskBytes);
            default ->
                differences.isEmpty()
                        ? "has none of the quorum's data, and may be another disk"
                        : "differs from the other children at offset %d, and may be another disk"
                                .formatted(differences.next(0).first());
        };
    }
}
