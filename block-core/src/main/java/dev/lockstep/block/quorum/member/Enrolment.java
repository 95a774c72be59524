package dev.lockstep.block.quorum.member;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.quorum.member.Admission.Likeness;
import dev.lockstep.block.quorum.member.Admission.Link;
import dev.lockstep.block.quorum.member.Admission.Outcome;
import dev.lockstep.block.quorum.member.ContentCheck.Subject;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.StateStore;
import dev.lockstep.block.quorum.vote.Voter;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Checks open children, carries out their [Admission], and stores the result. Its queries are thread-safe. For
/// everything else, no read or write may be in flight.
final class Enrolment {
    private final ChildIo io;
    private final Ledger ledger;
    private final StateStore store;

    /// The rule that has last decided on each child.
    final Map<Voter, Admission> decisions = new ConcurrentHashMap<>();

    /// Set by each admission, after which the damaged ranges await a vote.
    final AtomicBoolean hasNews = new AtomicBoolean();

    Enrolment(ChildIo io) {
        this.io = io;
        ledger = io.ledger;
        store = io.store;
    }

    /// Decides on children while the quorum runs.
    void admit(List<Candidate> candidates, ContentCheck check) throws BlockException {
        check.excuseWrites();
        List<Candidate> checked = withFindings(candidates, check, _ -> false);
        carryOut(checked, check);
        // A successor may be using the children without a state, which cannot show that.
        long kept = ledger.voters().stream()
                .filter(it -> it.isAttached && it.isMember() && it.copy != null)
                .count();
        if (decisions.containsValue(Admission.SECOND_WRITER) && kept < io.settings.threshold()) {
            for (Voter voter : ledger.voters()) {
                leave(voter, new BlockException(Kind.IO, "another server has taken over the quorum"));
                voter.isForeign = true;
                decisions.put(voter, Admission.SECOND_WRITER);
            }
        }
        commit(checked);
    }

    /// Reads some children and the members, unless the stored state decides on all of those children. Requests may be
    /// in flight.
    ///
    /// @param isForced whether to read them even then
    ContentCheck check(List<Candidate> candidates, boolean isForced) throws BlockException {
        List<Subject> subjects = new ArrayList<>();
        List<Candidate> plain =
                candidates.stream().filter(it -> it.declared() == null).toList();
        boolean isNeeded = isForced || plain.stream().anyMatch(it -> it.trust() != Link.UNCHANGED);
        // An only child has nothing to be compared with, and `blkverify` exists to report differences.
        if (isNeeded && io.isRedundant() && !io.settings.blkverify()) {
            ledger.working().stream()
                    .filter(it -> !it.hasReconnected())
                    .forEach(it ->
                            subjects.add(new Subject(it, Link.UNCHANGED, () -> ledger.explained(it), false, true)));
            plain.forEach(it -> subjects.add(it.subject(ledger)));
        }
        return new ContentCheck(io, subjects);
    }

    /// Returns the children with the findings of a check. One that could not be read goes offline, and is left out.
    List<Candidate> withFindings(List<Candidate> candidates, ContentCheck check, Predicate<Likeness> isSetChanged) {
        List<Candidate> checked = new ArrayList<>();
        for (Candidate child : candidates) {
            BlockException failure = check.failures.get(child.voter());
            if (failure == null) {
                Likeness likeness = check.likeness(child.voter());
                checked.add(child.with(likeness, isSetChanged.test(likeness)));
            } else {
                leave(child.voter(), failure);
            }
        }
        return checked;
    }

    /// Attaches or rejects each child, and changes the ledger. It writes nothing.
    void carryOut(List<Candidate> candidates, ContentCheck check) {
        // A child keeps the ranges that only it has, so those that lose theirs come first.
        Comparator<Candidate> order =
                Comparator.comparing(Candidate::outcome).thenComparing(Candidate::keepsUniqueRanges);
        // Another program may have used a majority of changed children as the quorum, so only a vote can decide.
        long changed = candidates.stream()
                .filter(it -> it.outcome() == Outcome.COMPARE && it.evidence().link() != Link.NONE)
                .count();
        boolean isSetChanged = changed >= io.settings.threshold() && changed > ledger.voterCount() / 2;
        if (isSetChanged || candidates.stream().anyMatch(it -> it.admission() == Admission.COPIED_SET)) {
            ledger.checks.uncheckAll();
        }
        for (Candidate child : candidates.stream().sorted(order).toList()) {
            Voter voter = child.voter();
            boolean isNews = decisions.put(voter, child.admission()) != child.admission();
            switch (child.outcome()) {
                case RESUME -> {}
                case REJECT -> reject(child, check.differences(voter, check.references(voter)), isNews);
                case FILL -> ledger.discardContents(voter);
                case COMPARE -> distrust(child, isSetChanged && child.evidence().link() != Link.NONE);
            }
            if (child.outcome() != Outcome.REJECT) {
                String text = "quorum child %s is admitted by the rule '%s'".formatted(voter, child.admission());
                if (isOrdinary(child)) {
                    ChildIo.LOG.info(text);
                } else {
                    ChildIo.LOG.warn("{}, and has no vote until it is in sync", text);
                }
                attach(child);
            }
        }
        for (Voter voter : ledger.voters()) {
            if (!voter.wasAdmitted && ledger.query(() -> voter.excused == null)) {
                ledger.distrust(voter, new RangeSet());
            }
        }
        hasNews.set(true);
        io.onFault.run();
    }

    /// Returns whether a child's admission follows no fault. A new quorum's blank children are expected to be filled.
    private static boolean isOrdinary(Candidate child) {
        return switch (child.admission()) {
            case REPLACEMENT -> true;
            case BLANK -> child.evidence().link() == Link.UNRECORDED;
            default -> child.outcome() == Outcome.RESUME;
        };
    }

    /// Has a child compared whose image was touched, copied or renamed.
    ///
    /// @param keepsVote whether it is one of a changed majority
    private void distrust(Candidate child, boolean keepsVote) {
        Voter voter = child.voter();
        RangeSet disk = RangeSet.of(0, ledger.size());
        RangeSet kept = child.keepsUniqueRanges() ? ledger.lackedBy(it -> !it.equals(voter), disk) : new RangeSet();
        if (keepsVote || (io.settings.threshold() == 1 && voter.wasAdmitted)) {
            // It may have been the quorum on its own, so it is overwritten only where a checksum shows it to be wrong.
            RangeSet unproven = disk.without(ledger.checks.checkedRanges(0, ledger.size()));
            ledger.checks.uncheck(unproven);
            kept.addAll(unproven);
        }
        boolean _ = ledger.bitmaps.markChange(kept);
        ledger.distrust(voter, kept);
    }

    /// Records the differences that the check at a start has found between the children that have resumed.
    void noteDamage(List<Candidate> candidates, ContentCheck check) {
        List<Voter> members = childrenWith(candidates, Set.of(Outcome.RESUME));
        // A changed child has no vote, but a member that agrees with it is not suspect.
        List<Voter> witnesses = childrenWith(candidates, Set.of(Outcome.RESUME, Outcome.COMPARE));
        for (Voter voter : members) {
            RangeSet found = check.differences(voter, members).within(check.differences(voter, witnesses));
            ledger.update(() -> found.without(voter.missed)
                    .without(ledger.heldOnlyBy(voter, found))
                    .runs()
                    .forEach(run -> ledger.setDamaged(voter, run.first(), run.end(), true)));
        }
    }

    private static List<Voter> childrenWith(List<Candidate> candidates, Set<Outcome> outcomes) {
        return candidates.stream()
                .filter(it -> outcomes.contains(it.outcome()) && !it.voter().isWriteOnly())
                .map(Candidate::voter)
                .toList();
    }

    /// Closes a child that does not belong here, so that its owner can use it.
    private void reject(Candidate child, RangeSet differences, boolean isNews) {
        Voter voter = child.voter();
        String objection = "%s (rule '%s')".formatted(child.objection(ledger.size(), differences), child.admission());
        leave(voter, new BlockException(Kind.INVALID, voter + " " + objection));
        voter.isForeign = true;
        Stream.ofNullable(voter.copy).forEach(store::close);
        voter.differsAt = differences.isEmpty() ? -1 : differences.next(0).first();
        if (isNews) {
            voter.report(objection + "; it is not used or written. See `lockstep quorum status`");
        }
        if (child.admission() == Admission.STRANGER) {
            // Otherwise the writes that are missed from now on would explain its differences.
            ledger.exclude(child.arrival().image());
        }
        try {
            voter.probe(io.settings.ioTimeout(), () -> FileCalls.run(voter.source::release));
        } catch (BlockException e) {
            ChildIo.LOG.debug("cannot close {}", voter, e);
        }
    }

    private void leave(Voter voter, BlockException cause) {
        boolean wasAttached = voter.isAttached;
        voter.detach(cause);
        if (wasAttached) {
            ledger.flushes.reopen(voter);
        }
    }

    private void attach(Candidate child) {
        Arrival arrival = child.arrival();
        Voter voter = arrival.voter();
        if (!voter.isWriteOnly()) {
            RangeSet unsettled = ledger.unsettled(0, ledger.size());
            // Where any version is valid, so are the zeroes with which the file is about to be extended.
            RangeSet lost = RangeSet.of(arrival.size(), ledger.size())
                    .without(io.settings.writes() ? unsettled : new RangeSet());
            if (!lost.isEmpty()) {
                ledger.outdate(voter, lost);
            }
            RangeSet interrupted = interruptedWrites(arrival);
            ledger.miss(voter, interrupted.without(unsettled));
            boolean hasChecksums = child.hasRecordedState() && io.checksums.isEnabled();
            ledger.checks.outdate(
                    voter.checksums, hasChecksums ? interrupted.without(unsettled) : RangeSet.of(0, ledger.size()));
            ledger.admit(voter, arrival.image());
            boolean hasRecord = arrival.state().record() != null;
            store.setCopy(voter, hasRecord || store.givesCopyTo(voter) ? arrival.copy() : null);
        }
        voter.attach(arrival.reconnections());
    }

    /// Returns where a child may have a version that no client has been promised. Only its own state file shows that.
    private RangeSet interruptedWrites(Arrival arrival) {
        StateRecord own = arrival.state().record();
        RangeSet ranges = new RangeSet();
        if (own == null) {
            return ranges;
        }
        long starts = StateRecord.starts(own.sequence());
        // A start of a minority can settle the ranges of a crash differently, under the same number as another.
        boolean hasRunAlone = !io.settings.isMajorityOf(ledger.voterCount())
                && arrival.voter().stored != 0
                && starts > StateRecord.starts(arrival.voter().stored);
        if (hasRunAlone) {
            own.children().forEach(it -> ranges.addAll(it.missed()));
        }
        if (own.inUse()
                && (hasRunAlone || starts != StateRecord.starts(store.last().sequence()))) {
            // A start that was killed between its first record and its bitmap has written no data.
            boolean isFirstRecord = (int) own.sequence() == 1;
            RangeSet unknown = RangeSet.of(0, isFirstRecord ? 0 : ledger.size());
            ranges.addAll(Objects.requireNonNullElse(arrival.state().marked(), unknown));
            ranges.addAll(own.unsettled());
        }
        return ranges.within(0, ledger.size());
    }

    /// Stores the decisions, and then grows the admitted children that are too short.
    void commit(List<Candidate> candidates) throws BlockException {
        List<Voter> admitted = candidates.stream()
                .map(Candidate::voter)
                .filter(it -> it.isAttached)
                .toList();
        if (admitted.isEmpty()) {
            store.refresh();
            return;
        }
        ledger.voters().stream()
                .filter(it -> !it.isAttached)
                .forEach(it -> ledger.miss(it, ledger.unsettled(0, ledger.size())));
        try {
            store.start();
        } catch (BlockException e) {
            admitted.forEach(it -> leave(it, e));
            throw e;
        }
        long size = ledger.size();
        List<Voter> tooShort = admitted.stream()
                .filter(it -> io.settings.writes() && it.gate().size() < size)
                .toList();
        var _ = io.hold(tooShort, 0, Operation.WRITE, 0, size, (_, it) -> QuorumSize.catchUp(it, size));
    }
}
