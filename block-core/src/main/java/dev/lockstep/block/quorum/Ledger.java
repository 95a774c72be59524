package dev.lockstep.block.quorum;

import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.checksum.RangeSet.Run;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.quorum.Fingerprints.Fingerprint;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/// Records which children are up to date where. It does no I/O. Thread-safe.
///
/// A child is *current* outside its missed ranges. Two rules hold:
///
/// - A child becomes current in a range only when the data is durable on it.
/// - An estimate never takes a range from the last child that is current in it.
final class Ledger {
    /// Beyond this stored size of all children's missed ranges, they are widened. The limits together fit into a
    /// record.
    private static final int MISSED_BYTES = 9000 * RegionSet.RUN_BYTES;

    /// No further range is added beyond this size, if widening cannot reduce it.
    private static final int MISSED_BYTES_MAX = 10_000 * RegionSet.RUN_BYTES;

    private static final int DAMAGED_RUNS_MAX = 2048;
    private static final int UNSETTLED_BYTES_MAX = 2048 * RegionSet.RUN_BYTES;
    private static final int UNFLUSHED_RUNS_MAX = 512;

    /// Each new mark costs a sync, so a child that misses more writes than this is marked by whole regions.
    private static final int EXACT_MISSES = 64;

    /// Guards the fields that are not volatile, all writes, and the ranges of each [Voter].
    private final ReentrantLock lock = new ReentrantLock();

    private final RegionSet unsettled = new RegionSet();
    final Fingerprints fingerprints = new Fingerprints(() -> mark(() -> {}));

    /// See [StateRecord#removed].
    final List<Long> removed = new ArrayList<>();

    private final AtomicLong marks = new AtomicLong();
    private final AtomicLong changes = new AtomicLong();
    private final AtomicLong losses = new AtomicLong();
    private boolean hasLostWrites;
    private volatile List<Voter> all = List.of();
    private volatile List<Voter> voters = List.of();
    private volatile long size;

    /// Returns all children, in the order in which they are read.
    List<Voter> all() {
        return all;
    }

    /// Returns the children that are not write-only.
    List<Voter> voters() {
        return voters;
    }

    /// No request may be in flight.
    void setChildren(List<Voter> children) {
        update(() -> {
            all = List.copyOf(children);
            voters = all.stream().filter(it -> !it.isWriteOnly()).toList();
        });
    }

    long size() {
        return size;
    }

    void setSize(long bytes) {
        update(() -> {
            size = bytes;
            RangeSet beyond = RangeSet.of(bytes, Long.MAX_VALUE);
            unsettled.removeAll(beyond);
            fingerprints.forget(it -> it.end() > bytes);
            for (Voter voter : all) {
                voter.missed.removeAll(beyond);
                voter.damaged.removeAll(beyond);
                voter.unproven.removeAll(beyond);
                voter.unflushed.forEach(it -> it.removeAll(beyond));
            }
        });
    }

    /// Counts the changes that must be stored before a request that depends on them completes.
    long marks() {
        return marks.get();
    }

    /// Counts all changes of the record.
    long changes() {
        return changes.get();
    }

    /// Counts the times that a child may have lost its unflushed writes.
    long losses() {
        return losses.get();
    }

    /// Evaluates a query on the ranges of the children.
    <T> T query(Supplier<T> query) {
        lock.lock();
        try {
            return query.get();
        } finally {
            lock.unlock();
        }
    }

    /// Makes a change that can be stored later.
    void update(Runnable change) {
        long _ = query(() -> {
            change.run();
            return changes.incrementAndGet();
        });
    }

    /// Makes a change that counts among the [#marks].
    void mark(Runnable change) {
        long _ = query(() -> {
            update(change);
            return marks.incrementAndGet();
        });
    }

    RangeSet unsettled(long first, long end) {
        return query(() -> unsettled.within(first, end));
    }

    Run nextUnsettled(long from) {
        return query(() -> unsettled.next(from));
    }

    /// Records that the current children may differ in some ranges, and that any of their versions is valid.
    void unsettle(RangeSet ranges) {
        update(() -> {
            if (voters.size() > 1) {
                unsettled.addAll(ranges.within(0, size));
                limitUnsettled();
            }
        });
    }

    /// Records that some children durably hold the version of a range that was chosen. The others have missed it.
    ///
    /// @param isChosen whether a fingerprint shows that version
    void settle(RangeSet ranges, List<Voter> holders, Predicate<Fingerprint> isChosen) {
        update(() -> {
            fingerprints.forget(it -> ranges.intersects(it.offset(), it.end()) && !isChosen.test(it));
            if (holders.stream().anyMatch(it -> !overlap(ranges, it.missed)) && missedBytes() < MISSED_BYTES_MAX) {
                voters.stream().filter(it -> !holders.contains(it)).forEach(it -> miss(it, ranges));
                unsettled.removeAll(ranges);
                limitUnsettled();
            }
        });
    }

    private void limitUnsettled() {
        boolean shrinks = true;
        while (shrinks && unsettled.storedBytes() > UNSETTLED_BYTES_MAX) {
            shrinks = unsettled.shrink(size, UnaryOperator.identity());
        }
    }

    private static boolean overlap(RangeSet few, RangeSet many) {
        return few.runs().stream().anyMatch(run -> many.intersects(run.first(), run.end()));
    }

    /// Returns the online children that are current in all of a range. It returns none if the range is unsettled, or
    /// has damage or a changed child, because such a range needs a [Comparison].
    List<Voter> plainVoters(long first, long end) {
        return query(() -> {
            List<Voter> found = new ArrayList<>(voters.size());
            for (Voter voter : unsettled.intersects(first, end) ? List.<Voter>of() : voters) {
                boolean hasMissed = voter.missed.intersects(first, end);
                if (voter.isOnline() && (voter.damaged.intersects(first, end) || (hasMissed && voter.isChanged))) {
                    return List.of();
                } else if (voter.isOnline() && !hasMissed) {
                    found.add(voter);
                }
            }
            return found;
        });
    }

    /// Returns those of some children that have missed a write in a range.
    List<Voter> outdated(List<Voter> among, long first, long end) {
        return query(() ->
                among.stream().filter(it -> it.missed.intersects(first, end)).toList());
    }

    /// Returns those of some children that need no comparison in a range.
    List<Voter> proven(List<Voter> among, long first, long end) {
        return query(() ->
                among.stream().filter(it -> !it.unproven.intersects(first, end)).toList());
    }

    /// Records that a survey has found no difference in some ranges.
    void prove(Candidate child, RangeSet ranges) {
        update(() -> child.voter.unproven.removeAll(child.equals(child.voter.candidate) ? ranges : new RangeSet()));
    }

    /// Records that a range is about to be written. The caller stores the [#marks] before it writes.
    void beginWrite(long first, long end) {
        lock.lock();
        try {
            for (Voter voter : voters) {
                if (voter.isOnline() && voter.failure == null) {
                    ageLastSeen(voter);
                }
                Candidate candidate = voter.candidate;
                if (candidate != null && candidate.isAdded && !voter.isAttached) {
                    candidate.written.add(first, end);
                    candidate.written.limit(DAMAGED_RUNS_MAX);
                }
            }
            fingerprints.forget(it -> it.offset() < end && first < it.end());
        } finally {
            lock.unlock();
        }
    }

    /// Whether a write that only some children have completed should get a fingerprint that outlasts a crash,
    /// before it is acknowledged. Children that have identities leave the renewals to [#nextFingerprint].
    boolean needsFingerprint(List<Voter> writers, long first, long checksum) {
        Predicate<Voter> isEarlyMiss = it ->
                checksum != Fingerprints.ZEROES && it.misses < EXACT_MISSES && !it.missed.intersects(first, first + 1);
        Predicate<Voter> needsRenewal = it -> fingerprints.needsMissed(first, checksum) && it.isInterchangeable(this);
        return checksum != Fingerprints.UNKNOWN
                && !writers.containsAll(voters)
                && query(() ->
                        voters.stream().filter(it -> !writers.contains(it)).anyMatch(isEarlyMiss.or(needsRenewal)));
    }

    /// Returns the fingerprint of a recent missed write that should outlast a crash, because others were overwritten.
    Optional<Fingerprint> nextFingerprint() {
        return query(() -> fingerprints.list().stream()
                .filter(it -> it.kind() == Fingerprints.Kind.RECENT && it.checksum() != Fingerprints.UNKNOWN)
                .filter(it -> fingerprints.needsMissed(it.offset(), it.checksum()))
                .filter(it -> !outdated(voters, it.offset(), it.end()).isEmpty())
                .findFirst());
    }

    /// Records a write that has reached the threshold. The caller holds the lock of its range.
    ///
    /// @param lossesBefore the value of [#losses] before the write
    /// @return false if no writer is current in the range, or the ledger is full; nothing is recorded then
    boolean commitWrite(
            List<Voter> writers, long first, long end, long checksum, boolean isDurable, long lossesBefore) {
        return query(() -> {
            Predicate<Voter> hasWrite = it -> writers.contains(it) && it.lostAt <= lossesBefore;
            boolean isHeld = false;
            boolean isMissed = false;
            for (Voter voter : voters) {
                isHeld |= hasWrite.test(voter) && !voter.missed.intersects(first, end);
                isMissed |= !hasWrite.test(voter);
            }
            if (!isHeld || (isMissed && missedBytes() >= MISSED_BYTES_MAX)) {
                return false;
            }
            for (Voter voter : voters) {
                if (!hasWrite.test(voter)) {
                    missWrite(voter, first, end);
                } else if (!isDurable && voters.size() > 1) {
                    addUnflushed(voter.unflushed.getFirst(), first, end);
                }
            }
            for (Voter writer : writers) {
                setDamaged(writer, first, end, false);
            }
            if (unsettled.remove(first, end) > 0) {
                update(this::limitUnsettled);
            }
            if (isMissed) {
                limitMissed();
            }
            fingerprints.add(new Fingerprint(first, checksum, Fingerprints.Kind.RECENT));
            if (fingerprints.isWorthStoring()) {
                changes.incrementAndGet();
            }
            return true;
        });
    }

    private void addUnflushed(RegionSet unflushed, long first, long end) {
        unflushed.add(first, end);
        if (unflushed.exact().runCount() > UNFLUSHED_RUNS_MAX) {
            unflushed.widen(size, UnaryOperator.identity());
        }
    }

    /// Returns contents by which to recognise a child whose differences may all have an explanation.
    List<Fingerprint> lastSeen(Voter voter) {
        return query(() -> !voter.missed.isEmpty() || !voter.rejected.isEmpty()
                ? voter.lastSeen
                : unsettled.isEmpty() ? List.of() : Fingerprints.stale(fingerprints.distinctive()));
    }

    /// @param lost what the child may lack besides its unflushed writes
    private void noteLastSeen(Voter voter, RangeSet lost) {
        if (voter.missed.isEmpty() && voter.rejected.isEmpty()) {
            voter.lastSeen = fingerprints.distinctive().stream()
                    .map(it -> isAtRest(it.offset(), it.end()) && !lost.intersects(it.offset(), it.end())
                            ? it
                            : it.stale())
                    .toList();
        }
    }

    /// Records that a child is written again, so that it need not keep the contents with which it was last seen.
    void ageLastSeen(Voter voter) {
        if (voter.hasLastSeenContents()) {
            mark(() -> voter.lastSeen = Fingerprints.stale(voter.lastSeen));
        }
    }

    private void missWrite(Voter voter, long first, long end) {
        if (RangeSet.of(first, end).without(voter.missed).isEmpty()) {
            return;
        }
        noteLastSeen(voter, RangeSet.of(first, end));
        mark(() -> voter.missed.add(first, end));
        if (++voter.misses > EXACT_MISSES) {
            long region = WriteIntentFile.REGION_BYTES;
            RangeSet wide = RangeSet.of(first / region * region, Math.min(size, Math.ceilDiv(end, region) * region));
            for (Voter other : voters) {
                wide = wide.without(other.missed);
            }
            voter.missed.addAll(wide);
        }
    }

    /// Records that a child may lack some ranges, except where no other child is current.
    void miss(Voter voter, RangeSet ranges) {
        update(() -> {
            RangeSet added = ranges.without(voter.missed).without(heldOnlyBy(voter, ranges));
            if (!added.isEmpty()) {
                noteLastSeen(voter, ranges);
                mark(() -> voter.missed.addAll(added));
                limitMissed();
            }
        });
    }

    /// Whether a child is the only current one anywhere.
    boolean isSoleHolder(Voter voter) {
        return !heldOnlyBy(voter, RangeSet.of(0, size)).isEmpty();
    }

    /// Returns the parts of some ranges in which a child is the only current one.
    RangeSet heldOnlyBy(Voter voter, RangeSet ranges) {
        return query(() -> {
            RangeSet held = ranges.without(voter.missed);
            voters.stream()
                    .filter(it -> !it.equals(voter))
                    .forEach(other -> held.removeAll(held.without(other.missed)));
            return held;
        });
    }

    private long missedBytes() {
        return voters.stream().mapToLong(it -> it.missed.storedBytes()).sum();
    }

    private void limitMissed() {
        while (missedBytes() > MISSED_BYTES) {
            Voter worst = Collections.max(voters, Comparator.comparingLong(it -> it.missed.storedBytes()));
            if (!worst.missed.shrink(size, wide -> wide.without(heldOnlyBy(worst, wide)))) {
                return;
            }
            mark(() -> {});
        }
    }

    /// Records that a child durably holds the right data in some ranges, whose lock the caller holds.
    void makeCurrent(Voter voter, RangeSet ranges) {
        boolean isInSync = query(() -> {
            if (!overlap(ranges, voter.missed)) {
                return false;
            }
            limitMissed();
            for (Run run : ranges.runs()) {
                boolean splits = voter.missed.next(run.first() - 1).end() > run.end()
                        && voter.missed.intersects(run.first() - 1, run.first());
                if (!splits || missedBytes() < MISSED_BYTES_MAX) {
                    update(() -> voter.missed.remove(run.first(), run.end()));
                }
            }
            if (voter.missed.isEmpty()) {
                voter.misses = 0;
                ageLastSeen(voter);
                voter.lastSeen = List.of();
                voter.isChanged = false;
                fingerprints.demote(
                        it -> outdated(voters, it.offset(), it.end()).isEmpty());
            }
            return voter.missed.isEmpty();
        });
        if (isInSync) {
            voter.reportInSync();
        }
    }

    void setDamaged(Voter voter, long first, long end, boolean isDamaged) {
        if (isDamaged || query(() -> voter.damaged.intersects(first, end))) {
            update(() -> {
                if (isDamaged) {
                    voter.damaged.add(first, end);
                } else {
                    voter.unproven.removeAll(voter.damaged.within(first, end));
                    voter.damaged.remove(first, end);
                }
                voter.damaged.limit(DAMAGED_RUNS_MAX / all.size());
            });
        }
    }

    /// Returns the writes that a flush of a child is about to cover, for [#endFlush].
    RangeSet beginFlush(Voter voter) {
        return query(() -> {
            voter.unflushed.addFirst(new RegionSet());
            return voter.unflushed.get(1);
        });
    }

    /// Records the result of a flush.
    ///
    /// @return false if it has failed, and no other child is current in one of its writes
    boolean endFlush(Voter voter, RangeSet covered, boolean succeeded) {
        return query(() -> {
            boolean isSafe = succeeded || loseUnflushed(voter);
            voter.unflushed.remove(covered);
            hasLostWrites |= !isSafe;
            return isSafe;
        });
    }

    /// Records that a child is opened again, and may have lost its unflushed writes.
    void reopen(Voter voter) {
        update(() -> {
            hasLostWrites |= !loseUnflushed(voter);
            voter.unflushed.getFirst().clear();
        });
    }

    /// Returns whether the only copy of an unflushed write may have been lost since the last call.
    boolean pollLostWrites() {
        return query(() -> {
            boolean found = hasLostWrites;
            hasLostWrites = false;
            return found;
        });
    }

    /// Turns unflushed writes into missed ones, and returns whether that was possible for all.
    private boolean loseUnflushed(Voter voter) {
        RangeSet lost = new RangeSet();
        voter.unflushed.forEach(lost::addAll);
        voter.unflushed.forEach(RangeSet::clear);
        voter.lostAt = voters.size() > 1 ? losses.incrementAndGet() : 0;
        if (!lost.isEmpty()) {
            miss(voter, lost);
        }
        voter.unflushed.set(0, RegionSet.copyOf(lost.without(voter.missed)));
        fingerprints.forget(it -> it.kind() == Fingerprints.Kind.RECENT
                && voter.unflushed.getFirst().intersects(it.offset(), it.end()));
        return voter.unflushed.getFirst().isEmpty();
    }

    /// Whether a power failure would leave the current children equal in a range.
    boolean isAtRest(long first, long end) {
        return query(() -> !unsettled.intersects(first, end)
                && voters.stream().flatMap(it -> it.unflushed.stream()).noneMatch(it -> it.intersects(first, end)));
    }

    private RangeSet copyWithinDisk(RegionSet ranges) {
        RangeSet copy = RegionSet.copyOf(ranges);
        copy.remove(size, Long.MAX_VALUE);
        return copy;
    }

    StateRecord record(
            UUID quorum,
            long sequence,
            boolean inUse,
            long bitmapDiskBytes,
            List<StateRecord.Generation> history,
            List<StateRecord.Generation> minority) {
        return query(() -> new StateRecord(
                quorum,
                sequence,
                inUse,
                size,
                bitmapDiskBytes,
                history,
                minority,
                fingerprints.list(),
                copyWithinDisk(unsettled),
                voters.stream()
                        .map(it -> new StateRecord.Entry(
                                it.image,
                                it.copy != null,
                                it.isChanged,
                                !it.unproven.isEmpty(),
                                it.rejected,
                                it.lastSeen,
                                copyWithinDisk(it.missed),
                                it.damaged.within(0, size)))
                        .toList(),
                List.copyOf(removed)));
    }
}
