package dev.lockstep.block.quorum.member;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.quorum.member.Admission.Likeness;
import dev.lockstep.block.quorum.member.Admission.Link;
import dev.lockstep.block.quorum.member.Admission.Outcome;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.Voter;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/// Admits the children of a quorum that is being opened. It writes nothing unless enough of them can be admitted.
record Startup(ChildIo io, Enrolment enrolment, Lineup lineup) {
    private static final String PREFER = "`lockstep quorum verify --repair --prefer CHILD`";

    void run(List<Arrival> arrivals) throws BlockException {
        Recovery recovery = new Recovery(
                io,
                lineup,
                arrivals.stream().filter(it -> !it.voter().isWriteOnly()).toList());
        boolean mayBeBypassed = recovery.run();
        List<Candidate> open = arrivals.stream()
                .filter(Arrival::isOpen)
                .map(it -> Candidate.of(io, it, recovery.link(it), recovery.record()))
                .toList();
        openChecksums(open, recovery.record());
        ContentCheck check = enrolment.check(open, mayBeBypassed);
        // If no child has any data, a touched one has lost nothing that another could restore.
        boolean isSetChanged = recovery.intact().isEmpty() || arrivals.stream().allMatch(Arrival::isBlank);
        // A blank child beside a missing one may have been wiped.
        List<Candidate> found = enrolment.withFindings(
                open, check, it -> isSetChanged && (it != Likeness.EMPTY || open.size() == arrivals.size()));
        recovery.checkLargerChildren(found);
        List<Voter> awaited = awaitedChildren(found);
        List<Candidate> candidates = withPreference(found, recovery, recovery.isSplitBrain || !awaited.isEmpty());
        boolean hasSource = hasSource(candidates);
        if (check.contradictsChecksums(found.stream()
                .filter(Candidate::keepsUniqueRanges)
                .map(Candidate::voter)
                .toList())) {
            io.ledger.checks.uncheckAll();
        }
        enrolment.carryOut(candidates, check);
        enrolment.noteDamage(candidates, check);
        checkEnoughChildren();
        if (!hasSource) {
            throw withoutSource(recovery.record());
        } else if (!awaited.isEmpty() && !enrolment.decisions.containsValue(Admission.PREFERRED)) {
            throw io.invalid("cannot open: the children that are present are outdated, and only " + awaited
                    + " have the latest writes. Bring one back. To give those writes up instead, run " + PREFER);
        }
        for (Candidate child : candidates) {
            adjustLedger(child, mayBeBypassed && recovery.record().inUse());
        }
        if (mayBeBypassed) {
            io.ledger.checks.doubtAll();
        }
        enrolment.commit(candidates);
        // A state file may have failed to open.
        checkEnoughChildren();
        checkStatelessFill();
        if (io.settings.writes() && arrivals.stream().allMatch(Arrival::isBlank)) {
            io.checksums.record(0, io.ledger.size(), null);
        }
        for (Voter child : io.ledger.all()) {
            BlockException failure = child.offline;
            if (failure != null && !child.isForeign) {
                io.report(child, Operation.FLUSH, failure, 0, io.ledger.size());
            }
        }
    }

    /// Opens the copies of the checksums that the record describes, so that the check of the children can use them.
    private void openChecksums(List<Candidate> open, StateRecord record) {
        List<StateCopy> copies = new ArrayList<>();
        StateCopy servers = io.store.server.copy;
        if (servers != null && record.extension().stale().containsKey(io.store.server.id)) {
            servers.holdsChecksums = true;
            copies.add(servers);
        }
        open.stream()
                .filter(it ->
                        it.hasRecordedState() && record.extension().stale().containsKey(it.voter().id))
                .forEach(it -> Stream.ofNullable(it.voter().copy).forEach(copies::add));
        io.store.openChecksums(copies);
        io.checksums.enableIfOpen();
        if (record.inUse()) {
            io.checksums.replayLog(record);
        }
    }

    /// Returns the missing children of a mirror that have writes which all present ones lack. DRBD waits for those too.
    private List<Voter> awaitedChildren(List<Candidate> found) {
        List<Voter> present = found.stream().map(Candidate::voter).toList();
        RangeSet lacked = io.ledger.missedBy(present::contains, RangeSet.of(0, io.ledger.size()));
        boolean waits = io.settings.writes() && !io.settings.isMajorityOf(io.ledger.voterCount());
        return io.ledger.voters().stream()
                .filter(it ->
                        waits && it.wasAdmitted && !lacked.without(it.missed).isEmpty())
                .toList();
    }

    /// Draws the consequences of a child's admission for the others.
    ///
    /// @param mayBeTakenOver whether another host may have continued without any state after a crash
    private void adjustLedger(Candidate child, boolean mayBeTakenOver) {
        Ledger ledger = io.ledger;
        RangeSet disk = RangeSet.of(0, ledger.size());
        if (child.admission() == Admission.PREFERRED) {
            ledger.voters().forEach(ledger::discardContents);
            ledger.mark(child.voter().missed::clear);
            ledger.diverge();
            ledger.checks.uncheckAll();
        } else if (child.admission() == Admission.COPIED_SET) {
            // Another program may have written the set without the absent children.
            for (Voter absent :
                    ledger.voters().stream().filter(it -> !it.isAttached).toList()) {
                ledger.distrust(absent, ledger.lackedBy(it -> !it.equals(absent), disk));
            }
        } else if (mayBeTakenOver
                && child.outcome() == Outcome.RESUME
                && child.arrival().state().record() != null) {
            ChildIo.LOG.warn("quorum child {} is compared, as the others may have run without it", child.voter());
            ledger.miss(child.voter(), disk);
        }
    }

    /// Applies the option `prefer`, if the rules alone would not keep that child's data.
    private List<Candidate> withPreference(List<Candidate> candidates, Recovery recovery, boolean needsChoice) {
        Candidate kept = candidates.stream()
                .filter(it -> it.evidence().fits() && it.arrival().equals(recovery.preferred))
                .findFirst()
                .orElse(null);
        long admitted = candidates.stream()
                .filter(it -> it.outcome() != Outcome.REJECT && it.voter().isMember())
                .count();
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
        // A retired image may have found another use.
        boolean isRetired = child.evidence().history() == Admission.History.RETIRED
                && child.evidence().likeness() != Likeness.DIFFERENT;
        return child.evidence().link() != Link.NONE
                || isRetired
                || child.arrival().isDescribedByItsState();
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
        List<Voter> children = io.ledger.members();
        boolean isSafe = io.ledger.voters().stream()
                        .anyMatch(it -> it.isOnline() && (it.copy != null || io.store.server.copy != null))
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
