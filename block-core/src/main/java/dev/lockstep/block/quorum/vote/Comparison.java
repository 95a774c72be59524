package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Finds the right data in one range of the children, and repairs them. Reads, the resync, the recovery after a crash
/// and a verification all use it. The caller holds the exclusive lock of the range.
public final class Comparison {
    /// Where a current child that is wrong or unreadable is overwritten.
    public enum Repair {
        NOWHERE,
        /// Where a checksum confirms the right data.
        PROVEN,
        /// Also where a vote does.
        VOTED
    }

    /// What a comparison may do. It settles unsettled ranges and computes checksums in any quorum that may write.
    ///
    /// @param resyncs whether outdated children are brought up to date
    /// @param preferred the child that wins where nothing else decides
    public record Policy(
            Repair repair, boolean resyncs, @Nullable Voter preferred) {}

    /// The findings for one child.
    ///
    /// @param missed as the ledger had it at the start
    /// @param changed the part of that in which it only awaits this comparison
    /// @param right where the child has the winning data
    /// @param wrong where it has other data, or could not be read
    private record Findings(Voter voter, RangeSet missed, RangeSet changed, RangeSet right, RangeSet wrong) {}

    /// A drive fails a read in this unit, and can replace a bad sector only if a write covers it completely.
    public static final int PAGE_BYTES = 4096;

    private final ChildIo io;
    private final Ledger ledger;
    private final Policy policy;
    private final Readings readings;
    private final long offset;
    private final long end;
    private final List<Findings> children;
    private final RangeSet unsettled;
    private final Matches matches;
    private final boolean hasState;
    private final boolean hasQuorum;

    /// Where the winning data has its checksum.
    private final RangeSet proven = new RangeSet();

    /// Where the evidence does not permit a repair.
    private final RangeSet undecided = new RangeSet();

    /// Where no data may be returned to a client.
    private final RangeSet unreadable = new RangeSet();

    /// The winning data; empty for a range of zeroes.
    private final ByteBuffer data;

    /// Holds the vote, and changes nothing.
    ///
    /// @param data receives the winning data from index 0 on
    public Comparison(ChildIo io, Policy policy, Readings readings, long offset, long length, ByteBuffer data) {
        this.io = io;
        this.policy = policy;
        this.readings = readings;
        this.offset = offset;
        this.data = data;
        ledger = io.ledger;
        end = offset + length;
        hasState = !io.store.copies().isEmpty();
        // An export that has lost its connection can fail as a bad sector does, and may have been taken over.
        hasQuorum = io.isReadQuorum(
                it -> readings.of(it, 0, length) != null || (readings.isUnreadable(it) && it.isInTouch()));
        unsettled = ledger.unsettled(offset, end);
        matches = new Matches(io, readings, offset, data.limit());
        children = ledger.query(() -> io.ledger.voters().stream()
                .map(it -> begin(it, offset, offset + length))
                .toList());
        for (long at = offset, next; at < end; at = next) {
            next = Math.min(end, Math.min(unsettled.nextBoundary(at), matches.checked.nextBoundary(at)));
            for (Findings child : children) {
                next = Math.min(
                        next,
                        Math.min(
                                child.missed.nextBoundary(at),
                                matches.of(child.voter).nextBoundary(at)));
            }
            decide(at, next);
        }
    }

    /// The caller holds the lock of the ledger.
    private static Findings begin(Voter voter, long first, long end) {
        RangeSet missed = voter.missed.within(first, end);
        RangeSet excused = voter.isChanged() ? voter.excused : null;
        RangeSet changed = excused == null ? new RangeSet() : missed.without(excused);
        return new Findings(voter, missed, changed, new RangeSet(), new RangeSet());
    }

    public static Run wholePages(Run range) {
        return new Run(range.first() / PAGE_BYTES * PAGE_BYTES, Math.ceilDiv(range.end(), PAGE_BYTES) * PAGE_BYTES);
    }

    /// Decides on a range in which the state and the checksums show the same throughout. It halves the range down to
    /// sectors while a vote is needed and the copies differ.
    private void decide(long from, long to) {
        List<Verdict.Copy> copies = children.stream()
                .map(child -> new Verdict.Copy(
                        !child.missed.intersects(from, to),
                        readings.of(child.voter, from - offset, to - from),
                        matches.of(child.voter).intersects(from, to)))
                .toList();
        boolean isChecked = matches.checked.intersects(from, to);
        var facts = new Verdict.Facts(isChecked, unsettled.intersects(from, to), hasState, hasQuorum);
        Verdict verdict = Verdict.of(copies, io.settings, facts);
        Voter preferred = policy.preferred;
        ByteBuffer chosen =
                preferred == null || verdict.mayOverwrite() ? null : readings.of(preferred, from - offset, to - from);
        ByteBuffer content = chosen == null ? verdict.content() : chosen;
        long middle = Math.max(from + SECTOR_BYTES, from + (to - from) / 2) / SECTOR_BYTES * SECTOR_BYTES;
        if (middle < to && !(isChecked && verdict.isProven()) && mayDifferByHalves(copies, verdict)) {
            decide(from, middle);
            decide(middle, to);
            return;
        }
        if (verdict.isProven()) {
            proven.add(from, to);
        }
        if (chosen != null) {
            unsettled.add(from, to);
        } else if (!verdict.mayOverwrite()) {
            undecided.add(from, to);
        }
        if (!verdict.mayRead()) {
            unreadable.add(from, to);
        }
        if (content != null && (chosen != null || verdict.mayRead() || verdict.mayOverwrite())) {
            if (content.hasRemaining()) {
                data.put((int) (from - offset), content, 0, content.remaining());
            }
            children.forEach(child -> classify(child, from, to, content));
        }
    }

    /// Whether copies differ that have a vote, or whose confirmation the verdict lacks.
    private static boolean mayDifferByHalves(List<Verdict.Copy> copies, Verdict verdict) {
        boolean isDecided = verdict.mayRead() && verdict.mayOverwrite();
        List<ByteBuffer> contents = copies.stream()
                .filter(it -> it.isCurrent() || !isDecided)
                .flatMap(it -> Stream.ofNullable(it.content()))
                .toList();
        boolean hasVote = copies.stream().anyMatch(it -> it.isCurrent() && it.content() != null);
        return hasVote && contents.stream().anyMatch(it -> !it.equals(contents.getFirst()));
    }

    private void classify(Findings child, long from, long to, ByteBuffer content) {
        ByteBuffer own = readings.of(child.voter, from - offset, to - from);
        if (own == null) {
            child.wrong.add(from, readings.isUnreadable(child.voter) ? to : from);
        } else {
            RangeSet wrong = differences(own, content, from);
            if (child.voter.hasStaleCache && content.hasRemaining()) {
                // It may have the winning data only in its cache.
                wrong.addAll(child.missed.within(from, to).without(child.changed));
            }
            child.wrong.addAll(wrong);
            child.right.addAll(RangeSet.of(from, to).without(wrong));
        }
    }

    /// Returns the sectors in which two copies of a range differ.
    static RangeSet differences(ByteBuffer one, ByteBuffer other, long offset) {
        RangeSet found = new RangeSet();
        for (int at = one.equals(other) ? one.limit() : 0; at < one.limit(); at += SECTOR_BYTES) {
            int bytes = Math.min(SECTOR_BYTES, one.limit() - at);
            found.add(offset + at, offset + at + (one.slice(at, bytes).equals(other.slice(at, bytes)) ? 0 : bytes));
        }
        return found;
    }

    public long undecidedBytes() {
        return undecided.count();
    }

    /// Returns in how many unsettled bytes a current child differs from the version that a repair would keep.
    public long unsettledBytes(Voter voter) {
        return children.stream()
                .filter(it -> it.voter.equals(voter))
                .mapToLong(it -> it.wrong.without(it.missed).within(unsettled).count())
                .sum();
    }

    /// Returns the children that were not compared, because they were offline or have failed as a whole.
    public List<Voter> absentChildren() {
        return children.stream()
                .map(Findings::voter)
                .filter(it -> readings.of(it, 0, end - offset) == null && !readings.isUnreadable(it))
                .toList();
    }

    /// Whether a read error may have kept a child from voting on sectors that it can read.
    public boolean needsSmallerReads() {
        return !(undecided.isEmpty() && unreadable.isEmpty())
                && children.stream().anyMatch(it -> readings.isUnreadable(it.voter));
    }

    /// Returns why a client cannot read the range, or null if it can.
    public @Nullable String obstacle() {
        if (unreadable.isEmpty()) {
            return null;
        }
        Run run = unreadable.next(offset);
        List<ByteBuffer> votes = children.stream()
                .filter(it -> !it.missed.intersects(run.first(), run.first() + 1))
                .flatMap(it -> Stream.ofNullable(readings.of(it.voter, run.first() - offset, run.end() - run.first())))
                .toList();
        if (hasQuorum && !votes.isEmpty() && matches.checked.intersects(run.first(), run.first() + 1)) {
            return ("no child that responds has the data with the checksum at offset 0x%x. Bring back any other child. "
                            + "Otherwise write that block again, or accept a child's data with `lockstep quorum verify --repair --prefer CHILD`")
                    .formatted(run.first());
        }
        return votes.stream()
                .map(vote -> vote.mismatch(votes.getFirst()))
                .filter(at -> at >= 0)
                .min(Comparator.naturalOrder())
                .map(at -> hasState && !io.settings.isMajorityOf(children.size())
                        ? ("the children differ at offset 0x%x, and the state does not show which is right. Choose "
                                        + "the data to keep with `lockstep quorum verify --repair --prefer CHILD`")
                                .formatted(run.first() + at)
                        : "fewer than %d children agree; the first difference is at offset 0x%x"
                                .formatted(io.settings.threshold(), run.first() + at))
                .orElse("too few children are up to date at offset 0x%x; see `lockstep quorum status`"
                        .formatted(run.first()));
    }

    /// Reports the findings, makes the repairs that the policy allows, and updates the ledger.
    public void apply() throws BlockException {
        RangeSet settled = io.settings.writes() ? unsettled.without(undecided) : new RangeSet();
        if (!settled.isEmpty() && ledger.bitmaps.markChange(settled)) {
            // A backup may have another version than the one that is kept now.
            io.store.storeMarks();
        }
        long losses = ledger.flushes.losses();
        List<Voter> unflushed = new ArrayList<>();
        for (Findings child : children) {
            report(child);
            boolean isRewritten = rewrite(child, settled);
            if (child.voter.isOnline() && (isRewritten || child.right.intersects(child.missed) || !settled.isEmpty())) {
                unflushed.add(child.voter);
            }
        }
        List<Voter> flushed = io.settings.writes() ? io.flushRepairs(unflushed) : unflushed;
        List<Voter> holders = new ArrayList<>();
        for (Findings child : children) {
            // Another flush may have reported the loss of these repairs, which a drive does only once.
            if (flushed.contains(child.voter) && !child.voter.hasReconnected() && child.voter.lostAt <= losses) {
                ledger.makeCurrent(child.voter, child.right.without(undecided), () -> true);
                if (settled.without(child.right).isEmpty()) {
                    holders.add(child.voter);
                }
            }
        }
        if (!settled.isEmpty()) {
            ledger.settle(settled, holders);
            io.store.storeMarks();
        }
        if (io.settings.writes()) {
            recordChecksums();
        }
    }

    /// Sets the checksums where all current children that have answered now have the winning data, and are two or all.
    /// Setting one that was right too repairs any rot in the copies of the table.
    private void recordChecksums() {
        RangeSet known = RangeSet.of(offset, end).without(undecided).without(ledger.unsettled(offset, end));
        RangeSet once = new RangeSet();
        RangeSet twice = new RangeSet();
        RangeSet unheard = new RangeSet();
        for (Findings child : children) {
            RangeSet current =
                    RangeSet.of(offset, end).without(ledger.query(() -> child.voter.missed.within(offset, end)));
            if (readings.of(child.voter, 0, end - offset) == null) {
                unheard.addAll(current.without(child.right));
            } else {
                known.removeAll(current.without(child.right).without(proven));
            }
            twice.addAll(once.within(child.right));
            once.addAll(child.right);
        }
        known = known.within(once).without(unheard.without(twice));
        // The operator's choice counts as unsettled, and shows nothing about the rest of the table.
        RangeSet corrected = known.without(proven).without(unsettled).within(matches.checked);
        if (!corrected.isEmpty()) {
            io.checksums.noteCorrection(corrected.next(offset).first());
        }
        for (Run run : known.runs()) {
            ByteBuffer content = data.limit() == 0
                    ? null
                    : data.slice((int) (run.first() - offset), (int) (run.end() - run.first()));
            io.checksums.record(run.first(), run.end(), content);
        }
    }

    private void report(Findings child) {
        Voter voter = child.voter;
        ByteBuffer own = readings.of(voter, 0, end - offset);
        if (own == null) {
            return;
        }
        child.right.runs().forEach(run -> ledger.setDamaged(voter, run.first(), run.end(), false));
        RangeSet outvoted = child.wrong.without(unsettled).without(child.missed.without(child.changed));
        outvoted.without(child.missed).runs().forEach(run -> ledger.setDamaged(voter, run.first(), run.end(), true));
        if (!outvoted.isEmpty()) {
            Run run = outvoted.next(offset);
            int at = (int) (run.first() - offset);
            int bytes = (int) (run.end() - run.first());
            boolean isProven = proven.intersects(run.first(), run.end());
            voter.report("%s at offset %d%s"
                    .formatted(
                            isProven ? "has data with a wrong checksum" : "was outvoted",
                            run.first() + Math.max(0, own.slice(at, bytes).mismatch(data.slice(at, bytes))),
                            repairable().intersects(outvoted) && undecided.isEmpty() ? "; rewriting it" : ""));
            io.listener.onFault(voter, Operation.READ, null, offset, end - offset);
            if (!matches.checked.intersects(outvoted) && !isProven) {
                ledger.checks.uncheckUnconfirmed();
            }
        }
        // Where too few children have answered, the others are not suspect.
        boolean isDisputed = children.stream()
                .filter(it -> it.missed.isEmpty())
                .flatMap(it -> Stream.ofNullable(readings.of(it.voter, 0, end - offset)))
                .anyMatch(other -> !other.equals(own));
        RangeSet disputed = undecided.without(child.missed).without(child.wrong).without(unsettled);
        disputed = isDisputed ? disputed : disputed.within(matches.checked);
        if (!disputed.isEmpty()) {
            disputed.runs().forEach(run -> ledger.setDamaged(voter, run.first(), run.end(), true));
            voter.report((isDisputed ? "took part in a vote without a winner" : "has data with a wrong checksum")
                    + ", on %d bytes at offset %d".formatted(end - offset, offset));
        }
    }

    /// Returns where the policy lets a current child be overwritten.
    private RangeSet repairable() {
        return switch (policy.repair) {
            case NOWHERE -> new RangeSet();
            case PROVEN -> proven;
            case VOTED -> RangeSet.of(offset, end);
        };
    }

    /// Overwrites the wrong data of a child sparsely, and returns whether it has. The data must read back.
    private boolean rewrite(Findings child, RangeSet settled) throws BlockException {
        RangeSet allowed = repairable().without(child.missed);
        allowed.addAll(settled);
        if (policy.resyncs) {
            allowed.addAll(child.missed);
            if (readings.isUnreadable(child.voter)) {
                child.missed.runs().stream()
                        .map(Comparison::wholePages)
                        .forEach(it -> allowed.add(it.first(), it.end()));
            }
        }
        RangeSet repairs = child.wrong.within(allowed).without(undecided);
        if (repairs.isEmpty()) {
            return false;
        }
        ByteBuffer source = ChildIo.BUFFERS.take(data.limit()).put(0, data, 0, data.limit());
        ByteBuffer stored = ChildIo.BUFFERS.take(data.limit());
        Ballot<Voter> ballot = io.rewrite(child.voter, repairs, offset, source, false, stored);
        if (ballot.isComplete()) {
            ChildIo.BUFFERS.release(source);
            ChildIo.BUFFERS.release(stored);
        }
        if (ballot.failure(0) != null) {
            return false;
        }
        child.right.addAll(repairs);
        repairs.runs().forEach(run -> ledger.setDamaged(child.voter, run.first(), run.end(), false));
        return true;
    }
}
