package dev.lockstep.block.quorum.member;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.quorum.member.Admission.Likeness;
import dev.lockstep.block.quorum.member.Admission.Link;
import dev.lockstep.block.quorum.member.Admission.Outcome;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import dev.lockstep.block.quorum.vote.Voter;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Admits the children of a quorum that is being opened. It writes nothing unless enough of them can be admitted.
record Startup(ChildIo io, Enrolment enrolment) {
    private static final String PREFER = "`lockstep quorum verify --repair --prefer CHILD`";

    void run(List<Arrival> arrivals) throws BlockException {
        Recovery recovery = new Recovery(
                io, arrivals.stream().filter(it -> !it.voter().isWriteOnly()).toList());
        boolean mayBeBypassed = recovery.run();
        List<Candidate> open = arrivals.stream()
                .filter(Arrival::isOpen)
                .map(it -> Candidate.of(io, it, recovery.link(it), recovery.record()))
                .toList();
        ContentCheck check = enrolment.check(open, mayBeBypassed);
        // If no child has any data, a touched one has lost nothing that another could restore.
        boolean isSetChanged = recovery.intact().isEmpty() || arrivals.stream().allMatch(Arrival::isBlank);
        // A blank child beside a missing one may have been wiped.
        List<Candidate> found = enrolment.withFindings(
                open, check, it -> isSetChanged && (it != Likeness.EMPTY || open.size() == arrivals.size()));
        Predicate<Candidate> isDoubted = it -> mayBeBypassed && isInDoubt(it, recovery.record(), check);
        boolean lacksState = mayBeBypassed && arrivals.stream().anyMatch(Arrival::lacksState);
        List<Voter> lost = lacksState || found.stream().anyMatch(isDoubted) ? lostChildren(arrivals, found) : List.of();
        List<Candidate> candidates = withPreference(found, recovery, recovery.isSplitBrain || !lost.isEmpty());
        boolean hasSource = hasSource(candidates);
        enrolment.carryOut(candidates, check);
        checkEnoughChildren();
        if (!hasSource) {
            throw withoutSource(recovery.record());
        } else if (!lost.isEmpty() && !enrolment.decisions.containsValue(Admission.PREFERRED)) {
            throw io.invalid("cannot open: the state may be outdated, and the children that would show that are missing"
                    + " or replaced: " + lost + ". Bring one back. Otherwise copy the images, because " + PREFER
                    + " overwrites all others. Prefer the child with the state file, unless the quorum has run without"
                    + " that child");
        }
        for (Candidate child : candidates) {
            if (child.admission() == Admission.PREFERRED) {
                io.ledger.voters().forEach(io.ledger::discardContents);
                io.ledger.mark(child.voter().missed::clear);
            } else if (child.admission() == Admission.COPIED_SET) {
                // Another program may have written the set without the absent children.
                io.ledger.voters().stream().filter(it -> !it.isAttached).forEach(it -> io.ledger.distrust(it, true));
            } else if (isDoubted.test(child)) {
                ChildIo.LOG.warn("quorum child {} is compared, as the others may have run without it", child.voter());
                io.ledger.miss(child.voter(), RangeSet.of(0, io.ledger.size()));
            }
        }
        enrolment.commit(candidates);
        // A state file may have failed to open.
        checkEnoughChildren();
        checkStatelessFill();
        for (Voter child : io.ledger.all()) {
            BlockException failure = child.offline;
            if (failure != null && !child.isForeign) {
                io.report(child, Operation.FLUSH, failure, 0, io.ledger.size());
            }
        }
    }

    /// Whether a child's state may have ended before the quorum did, no vote would find its old data, or the check has.
    private boolean isInDoubt(Candidate child, StateRecord record, ContentCheck check) {
        return child.outcome() == Outcome.RESUME
                && child.arrival().state().record() != null
                && (record.inUse()
                        || !io.settings.votes()
                        || !check.differences(child.voter(), io.ledger.voters()).isEmpty());
    }

    /// The children without a state may have continued alone. Returns those of them that are gone, and were current
    /// where none of the rest is. The record cannot show there whether an outdated one has become the newest.
    private List<Voter> lostChildren(List<Arrival> arrivals, List<Candidate> found) {
        List<Voter> stateless = new ArrayList<>(io.ledger.voters());
        arrivals.stream().filter(it -> it.state().record() != null).forEach(it -> stateless.remove(it.voter()));
        List<Candidate> open =
                found.stream().filter(it -> stateless.contains(it.voter())).toList();
        List<Voter> left = open.stream()
                .filter(it ->
                        it.outcome() == Outcome.RESUME || (it.outcome() == Outcome.COMPARE && it.voter().copy == null))
                .map(Candidate::voter)
                .toList();
        RangeSet unproven = io.ledger.missedBy(left::contains, RangeSet.of(0, io.ledger.size()));
        boolean areBlank =
                open.stream().filter(it -> it.outcome() == Outcome.FILL).count() == stateless.size();
        stateless.removeIf(it -> areBlank || unproven.without(it.missed).isEmpty());
        return stateless;
    }

    /// Applies the option `prefer`, if the rules alone would not keep that child's data.
    private List<Candidate> withPreference(List<Candidate> candidates, Recovery recovery, boolean needsChoice) {
        Candidate kept = candidates.stream()
                .filter(it -> it.evidence().fits() && it.arrival().equals(recovery.preferred))
                .findFirst()
                .orElse(null);
        long admitted =
                candidates.stream().filter(it -> it.outcome() != Outcome.REJECT).count();
        boolean opens = !needsChoice && admitted >= io.settings.threshold() && hasSource(candidates);
        if (kept == null || (opens && kept.outcome() != Outcome.REJECT)) {
            return candidates;
        }
        return candidates.stream()
                .map(it ->
                        it.equals(kept) ? it.as(Admission.PREFERRED) : isRival(it) ? it.as(Admission.REPLACEMENT) : it)
                .toList();
    }

    /// Whether a child is a version of the preferred child's disk. Any other is judged as usual.
    private static boolean isRival(Candidate child) {
        return child.evidence().link() != Link.NONE || child.arrival().isDescribedByItsState();
    }

    /// Whether some child would be current somewhere.
    private boolean hasSource(List<Candidate> candidates) {
        long size = io.ledger.size();
        return size <= 0
                || io.ledger.voters().isEmpty()
                || candidates.stream()
                        .filter(it -> !it.voter().isWriteOnly() && it.keepsUniqueRanges())
                        .anyMatch(it -> it.admission() == Admission.PREFERRED
                                || it.voter().missed.count() < size);
    }

    private BlockException withoutSource(StateRecord record) {
        Stream<String> current = record.children().stream()
                .filter(it -> it.missed().count() < record.size())
                .map(it -> it.image().place());
        List<Voter> given = io.ledger.voters().stream()
                .filter(enrolment.decisions::containsKey)
                .toList();
        return io.invalid("cannot open: the children " + given + " are incomplete or have been replaced, so name the"
                + " current ones: " + current.toList() + ". To keep the data of one of these instead, run " + PREFER);
    }

    private void checkEnoughChildren() throws BlockException {
        List<Voter> children = io.ledger.all();
        boolean isSafe =
                io.ledger.voters().stream().anyMatch(it -> it.isOnline() && (it.copy != null || io.store.named != null))
                        || (io.settings.votes() && io.settings.isMajorityOf(children.size()));
        boolean areTooFew = children.stream().filter(Voter::isOnline).count() < io.settings.threshold();
        for (Voter child : children) {
            BlockException failure = child.offline;
            if (failure != null && child.isForeign && (areTooFew || !isSafe)) {
                throw io.invalid("cannot open: " + failure.getMessage()
                        + ". Check the names of the children. If they are right, choose the data to keep with " + PREFER
                        + "; if that fails too, lower the threshold and replace each wrong child");
            } else if (failure != null && (areTooFew || !isSafe)) {
                String remedy = ". No state shows whether the other children are up to date. Bring it back. Or omit it,"
                        + " and name it again only as an empty image without its state file";
                throw areTooFew ? failure : new BlockException(failure.kind(), failure.getMessage() + remedy, failure);
            }
        }
    }

    /// Partly filled and without a state, a majority would outvote the disk at the next start.
    private void checkStatelessFill() throws BlockException {
        List<Voter> blank = new ArrayList<>(io.ledger.voters());
        blank.removeIf(it -> enrolment.decisions.get(it) != Admission.BLANK || it.source.isOwned());
        if (io.settings.writes()
                && io.store.copies().isEmpty()
                && 2 * blank.size() > io.ledger.voters().size()) {
            throw io.invalid("cannot fill the blank children " + blank + ": no state would record the progress."
                    + " Name a file with the option `state`, or copy the disk to them first");
        }
    }
}
