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
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Finds the right data in one range of the children, and repairs them. Reads, the resync, the recovery after a crash
/// and a verification all use it. The caller holds the exclusive lock of the range.
public final class Comparison {
    /// What a comparison may do. It settles unsettled ranges in any quorum that may write.
    ///
    /// @param rewrites whether a current child that is outvoted or unreadable is overwritten
    /// @param resyncs selects the outdated children that are brought up to date
    /// @param preferred the child that wins where nothing else decides
    public record Policy(
            boolean rewrites,
            Predicate<Voter> resyncs,
            @Nullable Voter preferred) {}

    /// The findings for one child.
    ///
    /// @param missed as the ledger had it at the start
    /// @param changed the part of that in which another program may have written it
    /// @param right where the child has the winning data
    /// @param wrong where it has other data, or could not be read
    /// @param cached the part of `wrong` in which it has the winning data, but perhaps only in its cache
    private record Findings(
            Voter voter, RangeSet missed, RangeSet changed, RangeSet right, RangeSet wrong, RangeSet cached) {}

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
    private final boolean hasState;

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
        unsettled = ledger.unsettled(offset, end);
        children = ledger.query(() -> io.ledger.voters().stream()
                .map(it -> begin(it, offset, offset + length))
                .toList());
        for (long at = offset, next; at < end; at = next) {
            next = Math.min(end, unsettled.nextBoundary(at));
            for (Findings child : children) {
                next = Math.min(next, Math.min(child.missed.nextBoundary(at), child.changed.nextBoundary(at)));
            }
            decide(at, next);
        }
    }

    /// The caller holds the lock of the ledger.
    private static Findings begin(Voter voter, long first, long end) {
        RangeSet missed = voter.missed.within(first, end);
        RangeSet excused = voter.isChanged() ? voter.excused : null;
        RangeSet changed = excused == null ? new RangeSet() : missed.without(excused);
        return new Findings(voter, missed, changed, new RangeSet(), new RangeSet(), new RangeSet());
    }

    public static Run wholePages(Run range) {
        return new Run(range.first() / PAGE_BYTES * PAGE_BYTES, Math.ceilDiv(range.end(), PAGE_BYTES) * PAGE_BYTES);
    }

    /// Votes on a range in which no standing changes. It halves the range down to sectors while the copies differ.
    private void decide(long from, long to) {
        List<Verdict.Copy> copies = children.stream()
                .map(child ->
                        new Verdict.Copy(standing(child, from, to), readings.of(child.voter, from - offset, to - from)))
                .toList();
        int replicas = ledger.all().size() - ledger.voters().size();
        Verdict verdict = Verdict.of(copies, io.settings, replicas, unsettled.intersects(from, to), hasState);
        ByteBuffer winning =
                verdict.winner() < 0 ? null : copies.get(verdict.winner()).content();
        Voter preferred = policy.preferred;
        ByteBuffer chosen =
                preferred == null || verdict.mayOverwrite() ? null : readings.of(preferred, from - offset, to - from);
        ByteBuffer content = chosen == null ? winning : chosen;
        long middle = Math.max(from + SECTOR_BYTES, from + (to - from) / 2) / SECTOR_BYTES * SECTOR_BYTES;
        if (content != null
                && middle < to
                && copies.stream()
                        .anyMatch(copy -> copy.content() != null
                                && !content.equals(copy.content())
                                && (copy.standing() != Verdict.Standing.OUTDATED
                                        || !verdict.mayRead()
                                        || !verdict.mayOverwrite()))) {
            decide(from, middle);
            decide(middle, to);
            return;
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

    private static Verdict.Standing standing(Findings child, long from, long to) {
        if (child.changed.intersects(from, to)) {
            return Verdict.Standing.CHANGED;
        }
        return child.missed.intersects(from, to) ? Verdict.Standing.OUTDATED : Verdict.Standing.CURRENT;
    }

    private void classify(Findings child, long from, long to, ByteBuffer content) {
        ByteBuffer own = readings.of(child.voter, from - offset, to - from);
        if (own == null) {
            child.wrong.add(from, readings.isUnreadable(child.voter) ? to : from);
        } else {
            RangeSet wrong = differences(own, content, from);
            if (child.voter.hasStaleCache && content.hasRemaining()) {
                RangeSet stale = child.missed.within(from, to).without(child.changed);
                child.cached.addAll(stale.without(wrong));
                wrong.addAll(stale);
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
            voter.report("was outvoted at offset %d%s"
                    .formatted(
                            run.first() + own.slice(at, bytes).mismatch(data.slice(at, bytes)),
                            policy.rewrites && undecided.isEmpty() ? "; rewriting it" : ""));
            io.listener.onFault(voter, Operation.READ, null, offset, end - offset);
        }
        // Where too few children have answered, the others are not suspect.
        boolean isDisputed = children.stream()
                .filter(it -> it.missed.isEmpty())
                .flatMap(it -> Stream.ofNullable(readings.of(it.voter, 0, end - offset)))
                .anyMatch(other -> !other.equals(own));
        RangeSet disputed = undecided.without(child.missed).without(child.wrong).without(unsettled);
        if (isDisputed && !disputed.isEmpty()) {
            disputed.runs().forEach(run -> ledger.setDamaged(voter, run.first(), run.end(), true));
            voter.report(
                    "took part in a vote without a winner, on %d bytes at offset %d".formatted(end - offset, offset));
        }
    }

    /// Overwrites the wrong data of a child sparsely, and returns whether it has. The data must read back.
    private boolean rewrite(Findings child, RangeSet settled) throws BlockException {
        RangeSet allowed = policy.rewrites ? RangeSet.of(offset, end).without(child.missed) : new RangeSet();
        allowed.addAll(settled.without(child.changed));
        if (io.settings.writes()) {
            // Writing a child's own data again overwrites nothing.
            allowed.addAll(child.cached);
        }
        if (policy.resyncs.test(child.voter)) {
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
