package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Units;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.checksum.RangeSet.Run;
import dev.lockstep.block.quorum.Admission.Claim;
import dev.lockstep.block.quorum.Admission.Recency;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs the [Survey]s of children, and carries out their [Admission]. Thread-safe.
final class Admitter {
    private static final Logger LOG = LoggerFactory.getLogger(QuorumDevice.class);

    private final ChildIo io;
    private final Ledger ledger;
    private final StateStore store;
    private final QuorumSettings settings;
    private final List<Survey> surveys = new CopyOnWriteArrayList<>();

    /// Admits one thread at a time to the [#surveys]. Requests do not need it.
    private final Semaphore surveying = new Semaphore(1);

    /// The differences that were taken for rot, and await a vote.
    private final BlockingQueue<RangeSet> suspects = new LinkedBlockingQueue<>();

    private final AtomicBoolean hasWaited = new AtomicBoolean();
    private volatile boolean hasWarned;

    Admitter(ChildIo io) {
        this.io = io;
        ledger = io.ledger;
        store = io.store;
        settings = io.settings;
    }

    /// Decides on the children at a start, and writes nothing. It compares for as long as too few can be admitted.
    ///
    /// @param mayBeStale whether a majority may have been written without the state
    /// @param headStart how long to compare children that only their names identify before they can be written
    void decideAtStart(List<Candidate> candidates, boolean mayBeStale, Duration headStart) throws BlockException {
        long deadline = System.nanoTime() + headStart.toNanos();
        Survey survey =
                begin(candidates, mayBeStale, candidates.size() == ledger.all().size());
        new NameCheck(io, survey.candidates()).checkDirections();
        while (settings.writes()
                && System.nanoTime() - deadline < 0
                && survey.candidates().stream()
                        .anyMatch(it -> it.claim == Claim.NAMED
                                && it.isOnline()
                                && it.admission(survey.isComplete()) == Admission.COMPARE)) {
            survey.step(false);
        }
        for (boolean isFirst = true; needsWaitingChild(survey); isFirst = false) {
            if (isFirst) {
                LOG.info("{}: reading {} to find out which may be overwritten", io.description(), survey.candidates());
            }
            survey.step(false);
        }
        Candidate preferred = preferred(candidates);
        if (preferred != null
                && (admissible(survey) < settings.threshold()
                        || (preferred.admission(survey.isComplete()) == Admission.REJECT
                                && ledger.isSoleHolder(preferred.voter)))) {
            prefer(preferred, survey);
        }
        decide(survey);
        track(survey);
    }

    private void track(Survey survey) {
        if (!survey.candidates().isEmpty()) {
            surveys.add(survey);
        }
    }

    private boolean needsWaitingChild(Survey survey) {
        List<Admission> admissions = survey.candidates().stream()
                .filter(Candidate::isOnline)
                .map(it -> it.admission(survey.isComplete()))
                .toList();
        long unfilled = admissions.stream()
                .filter(it -> it == Admission.WAIT || it == Admission.FILL)
                .count();
        boolean needsStatelessFill = settings.writes()
                && unfilled > ledger.voters().size() / 2
                && store.copies().isEmpty()
                && survey.candidates().stream().allMatch(it -> it.arrival == null || it.arrival.copy() == null);
        return admissions.contains(Admission.WAIT) && (needsStatelessFill || admissible(survey) < settings.threshold());
    }

    private long admissible(Survey survey) {
        return ledger.all().stream().filter(Voter::isOnline).count()
                + survey.candidates().stream()
                        .filter(it -> it.isOnline()
                                && it.admission(survey.isComplete()).isWritten())
                        .count();
    }

    private @Nullable Candidate preferred(List<Candidate> candidates) {
        String name = settings.preferred();
        return candidates.stream()
                .filter(it -> name != null && it.isOnline() && it.voter.isCalled(name))
                .findFirst()
                .orElse(null);
    }

    /// Makes the child that the operator has chosen the only current one.
    private void prefer(Candidate kept, Survey survey) {
        kept.suspect.clear();
        carryOut(kept, Admission.RESUME);
        survey.candidates().stream()
                .filter(it -> it.isOnline() && it.claim != Claim.STRANGER)
                .forEach(it -> carryOut(it, Admission.FILL));
        ledger.voters().forEach(it -> outdate(it, false));
        ledger.mark(() -> {
            kept.voter.missed.clear();
            ledger.fingerprints.forget(_ -> true);
        });
    }

    /// Decides on children while the quorum runs, and stores the state. No request may be in flight.
    void admit(List<Candidate> candidates) throws BlockException {
        Survey survey = begin(candidates, false, false);
        decide(survey);
        track(survey);
        commit(candidates);
    }

    /// Admits the children that need no comparison, and begins the survey of the others.
    private Survey begin(List<Candidate> candidates, boolean mayBeStale, boolean mayBeRewritten) {
        List<Candidate> surveyed = new ArrayList<>();
        for (Candidate child : candidates) {
            Voter voter = child.voter;
            if (!child.claim.needsSurvey()) {
                carryOut(child, child.admission(true));
                voter.use(voter.child());
                continue;
            }
            surveyed.add(child);
            ledger.update(() -> {
                voter.candidate = child;
                if (child.claim != Claim.STRANGER) {
                    voter.unproven.add(0, ledger.size());
                } else if (voter.image.identity().isEmpty()) {
                    outdate(voter, false);
                }
            });
            voter.use(voter.child());
        }
        Survey survey = new Survey(io, surveyed);
        if (!surveyed.isEmpty()) {
            new NameCheck(io, surveyed).run(mayBeStale, mayBeRewritten);
            survey.begin();
        }
        return survey;
    }

    /// Compares a range of the children that only their names identify, before a change removes the evidence. The
    /// caller holds [ChildIo#lockSectors].
    void compare(long offset, long length) {
        for (Survey survey : settings.writes() ? surveys : List.<Survey>of()) {
            if (survey.candidates().stream().anyMatch(it -> it.claim == Claim.NAMED)) {
                Run sectors = ChildIo.wholeSectors(offset, length);
                survey.compare(sectors.first(), sectors.end());
            }
        }
    }

    /// Returns the children that may receive a write, or none if the write has to wait for [#advance]. A child that
    /// differs misses the write, unless the threshold needs it and all evidence so far points to rot. The caller
    /// holds [ChildIo#lockSectors].
    List<Voter> writers(long offset, long length) {
        if (surveys.isEmpty()) {
            return ledger.all();
        }
        compare(offset, length);
        List<Candidate> doubtful = ledger.voters().stream()
                .flatMap(it -> Stream.ofNullable(it.candidate))
                .filter(Candidate::isDoubtful)
                .toList();
        if (!suffice(allExcept(doubtful), offset, length)) {
            doubtful = doubtful.stream()
                    .filter(it -> !it.isOnline() || !it.isPlausible(io) || it.admission(false) != Admission.COMPARE)
                    .toList();
            if (!suffice(allExcept(doubtful), offset, length)
                    && doubtful.stream().anyMatch(it -> it.voter.isOnline())) {
                if (!hasWaited.getAndSet(true)) {
                    LOG.warn(
                            "{}: writes wait until {} have been compared, because they may be other disks",
                            io.description(),
                            doubtful);
                }
                return List.of();
            }
        }
        for (Candidate child : doubtful) {
            if (child.differingBytes > 0 && !child.isBlank && ledger.query(() -> child.missedBefore == null)) {
                ledger.mark(() -> {
                    child.missedBefore =
                            Objects.requireNonNullElse(child.missedBefore, RegionSet.copyOf(child.voter.missed));
                    rememberDifference(child);
                });
            }
        }
        return allExcept(doubtful);
    }

    private List<Voter> allExcept(List<Candidate> excluded) {
        return ledger.all().stream()
                .filter(voter -> excluded.stream().noneMatch(it -> it.voter.equals(voter)))
                .toList();
    }

    private boolean suffice(List<Voter> children, long offset, long length) {
        List<Voter> working = children.stream()
                .filter(it -> it.isOnline() && it.failure == null)
                .toList();
        return working.size() >= settings.threshold()
                && ledger.outdated(working, offset, offset + length).size()
                        < working.stream().filter(it -> !it.isWriteOnly()).count();
    }

    /// Keeps the writes that a child misses from explaining its differences when it arrives again.
    private void rememberDifference(Candidate child) {
        child.voter.lastSeen = child.expected == null ? ledger.lastSeen(child.voter) : List.of(child.expected);
        child.voter.rejected = child.identity();
    }

    /// Whether [#advance] or [#pollSuspects] has work.
    boolean isBusy() {
        return !suspects.isEmpty() || ledger.voters().stream().anyMatch(it -> it.candidate != null);
    }

    /// Whether the repair of a difference, or of a withheld write, awaits the end of a survey.
    boolean hasPostponedRepairs() {
        return ledger.query(() -> ledger.voters().stream()
                .map(it -> it.candidate)
                .anyMatch(it -> it != null && (!it.postponed.isEmpty() || it.missedBefore != null)));
    }

    /// Takes one step in each survey, and returns whether there was any. The caller holds no range lock.
    boolean advance() throws BlockException {
        surveying.acquireUninterruptibly();
        try {
            surveys.removeIf(it -> it.candidates().isEmpty());
            for (Survey survey : surveys) {
                survey.step(true);
                if (survey.candidates().stream().anyMatch(it -> it.isDue(survey.isComplete()))) {
                    try (var _ = io.lockAll()) {
                        List<Candidate> undecided = survey.candidates();
                        decide(survey);
                        commit(undecided);
                    }
                }
            }
            return !surveys.isEmpty();
        } finally {
            surveying.release();
        }
    }

    /// Returns the ranges in which admitted children were found to differ since the last call.
    RangeSet pollSuspects() {
        RangeSet all = new RangeSet();
        for (RangeSet next = suspects.poll(); next != null; next = suspects.poll()) {
            all.addAll(next);
        }
        return all;
    }

    private void decide(Survey survey) {
        for (Candidate child : survey.candidates()) {
            BlockException failure = child.offline;
            if (failure != null) {
                leave(child.voter, failure);
            } else if (child.isDue(survey.isComplete())) {
                carryOut(child, child.admission(survey.isComplete()));
            }
        }
    }

    private void carryOut(Candidate child, Admission admission) {
        Voter voter = child.voter;
        switch (admission) {
            case RESUME -> {
                RangeSet suspect = child.suspect.within(0, ledger.size());
                ledger.update(() -> {
                    voter.unproven.removeAll(voter.unproven.without(suspect));
                    suspect.runs().forEach(run -> ledger.setDamaged(voter, run.first(), run.end(), true));
                    suspect.addAll(child.postponed);
                });
                if (!suspect.isEmpty()) {
                    suspects.add(suspect);
                }
            }
            case FILL, DISTRUST -> {
                if (!voter.image.identity().isEmpty() || !store.isStarted()) {
                    LOG.warn("quorum child {} is new or was modified, and has no vote until it is in sync", voter);
                }
                voter.lastSeen =
                        child.isBlank ? Fingerprints.stale(ledger.query(ledger.fingerprints::distinctive)) : List.of();
                outdate(voter, admission == Admission.DISTRUST);
            }
            case COMPARE -> {}
            case WAIT -> leave(voter, io.invalid(voter + " is being compared with the other children"));
            case REJECT -> reject(child);
        }
        if (admission.isWritten()) {
            ledger.update(() -> voter.rejected =
                    admission == Admission.COMPARE && child.missedBefore != null ? voter.rejected : "");
            if (!child.isAdmitted()) {
                attach(voter, child.arrival);
            }
        }
        child.decision = admission;
        voter.candidate = admission == Admission.COMPARE || admission == Admission.WAIT ? child : null;
        io.onFault.run();
    }

    private void outdate(Voter voter, boolean isChanged) {
        ledger.mark(() -> {
            voter.missed.add(0, ledger.size());
            voter.damaged.clear();
            voter.unproven.clear();
            voter.isChanged = isChanged;
        });
    }

    private void leave(Voter voter, BlockException cause) {
        boolean wasAttached = voter.isAttached;
        voter.detach(cause);
        if (wasAttached) {
            ledger.reopen(voter);
        }
    }

    private void reject(Candidate child) {
        Voter voter = child.voter;
        boolean isDisputed = child.recency == Recency.DISPUTED || child.mayBeNewer;
        if (!isDisputed && child.isContradicted && child.claim == Claim.NAMED) {
            ledger.update(() -> rememberDifference(child));
        }
        long offset = child.suspect.isEmpty() ? 0 : child.suspect.next(0).first();
        String reason = isDisputed
                ? "lacks a recorded write, or has exchanged its name with another child"
                : child.suspect.isEmpty()
                        ? "has none of the quorum's data, and may be another disk"
                        : "differs from the other children at offset %d, and may be another disk".formatted(offset);
        var cause = new BlockException(Kind.INVALID, "%s %s".formatted(voter, reason));
        leave(voter, cause);
        if (voter.differsAt != offset) {
            voter.report(reason + "; it is not used or written. See `lockstep quorum status`");
        }
        voter.differsAt = offset;
        release(voter, cause);
    }

    /// Closes a child that does not belong here, so that its owner can use it.
    void release(Voter voter, BlockException cause) {
        voter.detach(cause);
        voter.isForeign = true;
        try {
            voter.probe(settings.ioTimeout(), () -> Participant.onPlatformThread(voter.source::release));
        } catch (BlockException e) {
            LOG.debug("cannot close {}", voter, e);
        }
    }

    private void attach(Voter voter, @Nullable Arrival arrival) {
        if (arrival != null && !voter.isWriteOnly()) {
            if (arrival.size() < ledger.size()) {
                ledger.mark(() -> voter.missed.add(arrival.size(), ledger.size()));
                // A file that ends within a sector reads as zeroes in the rest of it.
                ledger.miss(voter, RangeSet.of(Math.max(0, arrival.size() - Units.SECTOR_BYTES), arrival.size()));
            }
            voter.image = arrival.image().withModified("");
            boolean hasRecord = arrival.state().record() != null;
            voter.isCopyOptional = voter.copy == null && !hasRecord;
            setCopy(voter, hasRecord || (io.isRedundant() && store.named == null) ? arrival.copy() : null);
        }
        voter.differsAt = -1;
        voter.isForeign = false;
        voter.isDisplaced = false;
        voter.mayBeAhead = false;
        voter.failure = null;
        voter.isAttached = true;
        voter.offline = null;
    }

    /// Stores the decisions, and then grows the admitted children that are too short. No request may be in flight.
    void commit(List<Candidate> candidates) throws BlockException {
        List<Voter> admitted = candidates.stream()
                .filter(it -> it.arrival != null && it.voter.isAttached)
                .map(it -> it.voter)
                .toList();
        if (admitted.isEmpty()) {
            store.refresh();
            return;
        }
        ledger.voters().stream()
                .filter(it -> !it.isAttached)
                .forEach(it -> ledger.miss(it, ledger.unsettled(0, ledger.size())));
        try {
            startStore(admitted.stream().filter(it -> it.isCopyOptional).toList());
        } catch (BlockException e) {
            admitted.forEach(it -> leave(it, e));
            throw e;
        }
        admitted.forEach(it -> it.isCopyOptional = false);
        var _ = io.hold(
                admitted.stream()
                        .filter(it -> settings.writes() && it.child().gate().size() < ledger.size())
                        .toList(),
                0,
                Operation.WRITE,
                0,
                ledger.size(),
                (_, voter) -> voter.gate().grow(ledger.size()));
    }

    void setCopy(Voter voter, @Nullable StateCopy next) {
        StateCopy previous = voter.copy;
        if (previous != null && next != null && previous.path.equals(next.path) && previous.isHung()) {
            return;
        }
        voter.copy = null;
        if (previous != null) {
            store.close(previous);
        }
        // One file can be two children.
        voter.copy = next == null || store.copies().stream().anyMatch(it -> it.path.equals(next.path)) ? null : next;
    }

    void startStore(List<Voter> firstCopies) throws BlockException {
        if (settings.writes() && !store.copies().isEmpty()) {
            store.start(firstCopies);
        }
        if (settings.writes()
                && settings.keepsState()
                && io.isRedundant()
                && store.copies().isEmpty()
                && !hasWarned) {
            hasWarned = true;
            LOG.warn(
                    "{} has no place for its state, so a restart forgets which writes a child has missed. Name a file with the option `state`",
                    io.description());
        }
    }
}
