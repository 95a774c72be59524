package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.RegionSet;
import dev.lockstep.block.quorum.state.Roster;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.scrub.ScrubRecord;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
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
public final class Ledger {
    /// Beyond this stored size of all children's missed ranges, they are widened. The limits together fit into a
    /// record.
    private static final int MISSED_BYTES = 9000 * RegionSet.RUN_BYTES;

    /// No further range is added beyond this size, if widening cannot reduce it.
    private static final int MISSED_BYTES_MAX = 10_000 * RegionSet.RUN_BYTES;

    private static final int DAMAGED_RUNS_MAX = 2048;
    private static final int UNSETTLED_BYTES_MAX = 2048 * RegionSet.RUN_BYTES;
    private static final int EXCUSED_BYTES_MAX = 512 * RegionSet.RUN_BYTES;
    private static final int RECENT_WRITES = 16;

    /// Each new mark costs a sync, so a child that misses more writes than this is marked by whole regions.
    private static final int EXACT_MISSES = 64;

    /// Guards the fields that are not volatile, all writes, and the ranges of each [Voter].
    private final ReentrantLock lock = new ReentrantLock();

    public final FlushTracker flushes = new FlushTracker(this, lock.newCondition());

    public final ChecksumLedger checks;

    public final BitmapLedger bitmaps = new BitmapLedger(this);

    /// The note on the image to which the disk has switched, as the state stores it.
    public volatile String switchedTo = "";

    /// The last scrub and the progress of the present one, as the state stores them.
    public volatile ScrubRecord scrub = ScrubRecord.NONE;

    /// During a change of the members, it is already the new one.
    public volatile Roster roster = Roster.NONE;

    private final RegionSet unsettled = new RegionSet();
    /// Offset n is that of a write up to 2^(n+1) writes ago, so that some are new and some are old.
    private final long[] recent = new long[RECENT_WRITES];

    private long writes;

    /// See [StateRecord#excluded].
    private final List<Long> excluded = new ArrayList<>();

    private final AtomicLong marks = new AtomicLong();
    private final AtomicLong changes = new AtomicLong();
    private final AtomicLong divergences = new AtomicLong();
    private volatile List<Voter> all = List.of();
    private volatile List<Voter> voters = List.of();
    private volatile long size;

    Ledger(ServerState server) {
        checks = new ChecksumLedger(this, server);
    }

    /// Returns all children, in the order in which they are read.
    public List<Voter> all() {
        return all;
    }

    /// Returns the children that are not write-only.
    public List<Voter> voters() {
        return voters;
    }

    /// Returns the children that count for the threshold, including the write-only ones.
    public List<Voter> members() {
        return all.stream().filter(Voter::isMember).toList();
    }

    /// Returns the number of members that are not write-only.
    public int voterCount() {
        return (int) voters.stream().filter(Voter::isMember).count();
    }

    public List<Voter> working() {
        return voters.stream().filter(Voter::isWorking).toList();
    }

    public List<Voter> online() {
        return voters.stream().filter(Voter::isOnline).toList();
    }

    /// No request may be in flight.
    public void setChildren(List<Voter> children) {
        update(() -> {
            all = List.copyOf(children);
            voters = all.stream().filter(it -> !it.isWriteOnly()).toList();
        });
    }

    public long size() {
        return size;
    }

    public void setSize(long bytes) {
        update(() -> {
            long before = size;
            size = bytes;
            checks.resize(before, bytes);
            bitmaps.resize(bytes);
            RangeSet beyond = RangeSet.of(bytes, Long.MAX_VALUE);
            unsettled.removeAll(beyond);
            for (Voter voter : all) {
                voter.missed.removeAll(beyond);
                voter.damaged.removeAll(beyond);
                voter.unflushed.forEach(it -> it.removeAll(beyond));
            }
        });
    }

    /// Counts the changes that must be stored before a request that depends on them completes.
    long marks() {
        return marks.get();
    }

    /// Counts the times that some children have come to lack acknowledged writes. The history has this number, so a
    /// run in which no client writes conflicts with no other.
    long divergences() {
        return divergences.get();
    }

    /// Adds to the [#divergences].
    public void diverge() {
        mark(divergences::incrementAndGet);
    }

    /// Counts all changes of the record.
    public long changes() {
        return changes.get();
    }

    /// Counts the times that one of some children has missed a write, or may have lost data.
    long setbacks(List<Voter> children) {
        return query(() -> children.stream().mapToLong(it -> it.setbacks).sum());
    }

    /// Evaluates a query on the ranges of the children.
    public <T> T query(Supplier<T> query) {
        lock.lock();
        try {
            return query.get();
        } finally {
            lock.unlock();
        }
    }

    /// Makes a change that can be stored later.
    public void update(Runnable change) {
        long _ = query(() -> {
            change.run();
            return changes.incrementAndGet();
        });
    }

    /// Makes a change that counts among the [#marks].
    public void mark(Runnable change) {
        long _ = query(() -> {
            update(change);
            return marks.incrementAndGet();
        });
    }

    public RangeSet unsettled(long first, long end) {
        return query(() -> unsettled.within(first, end));
    }

    public Run nextUnsettled(long from) {
        return query(() -> unsettled.next(from));
    }

    /// Records that the current children may differ in some ranges, and that any of their versions is valid.
    public void unsettle(RangeSet ranges) {
        update(() -> {
            if (voters.size() > 1) {
                unsettled.addAll(ranges.within(0, size));
                limit(unsettled, UNSETTLED_BYTES_MAX);
            }
            if (checks.isEnabled()) {
                checks.uncheck(ranges);
            }
            boolean _ = bitmaps.markChange(ranges);
        });
    }

    /// Records that some children durably hold the version of a range that was chosen. The others have missed it.
    void settle(RangeSet ranges, List<Voter> holders) {
        update(() -> {
            if (holders.stream().anyMatch(it -> !ranges.intersects(it.missed)) && missedBytes() < MISSED_BYTES_MAX) {
                voters.stream().filter(it -> !holders.contains(it)).forEach(it -> miss(it, ranges));
                unsettled.removeAll(ranges);
                limit(unsettled, UNSETTLED_BYTES_MAX);
            }
        });
    }

    /// Widens some ranges until their stored size is within a limit.
    void limit(RegionSet ranges, int storedBytes) {
        boolean shrinks = true;
        while (shrinks && ranges.storedBytes() > storedBytes) {
            shrinks = ranges.shrink(size, UnaryOperator.identity());
        }
    }

    /// Returns the online children that are current in all of a range. It returns none if the range is unsettled, or
    /// has damage or a changed child, because such a range needs a [Comparison].
    public List<Voter> plainVoters(long first, long end) {
        return query(() -> {
            List<Voter> found = new ArrayList<>(voters.size());
            for (Voter voter : unsettled.intersects(first, end) ? List.<Voter>of() : voters) {
                boolean hasMissed = voter.missed.intersects(first, end);
                if (voter.isOnline() && (voter.damaged.intersects(first, end) || (hasMissed && voter.isChanged()))) {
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

    /// Returns the number of writes since the start.
    long writes() {
        return query(() -> writes);
    }

    /// See [StateRecord#recent].
    public List<Long> recentWrites() {
        return query(() -> Arrays.stream(recent).boxed().toList());
    }

    /// Continues from a record, apart from its children.
    public void load(StateRecord record) {
        update(() -> {
            excluded.addAll(record.excluded());
            switchedTo = record.extension().switchedTo();
            scrub = record.extension().scrub();
            bitmaps.load(record.extension().bitmaps());
            for (int index = 0; index < Math.min(RECENT_WRITES, record.recent().size()); index++) {
                recent[index] = record.recent().get(index);
            }
        });
    }

    /// Records a write that has reached the threshold. The caller holds the lock of its range.
    ///
    /// @param lossesBefore the value of [FlushTracker#losses] before the write
    /// @return false if no writer is current in the range, or the ledger is full; nothing is recorded then
    boolean commitWrite(List<Voter> writers, long first, long end, boolean isDurable, long lossesBefore) {
        return query(() -> {
            Predicate<Voter> hasWrite = it -> writers.contains(it) && it.lostAt <= lossesBefore;
            boolean isHeld = false;
            boolean isMissed = false;
            for (Voter voter : voters) {
                isHeld |= voter.isMember() && hasWrite.test(voter) && !voter.missed.intersects(first, end);
                isMissed |= !hasWrite.test(voter);
            }
            if (!isHeld || (isMissed && missedBytes() >= MISSED_BYTES_MAX)) {
                return false;
            }
            for (Voter voter : voters) {
                if (!hasWrite.test(voter)) {
                    missWrite(voter, first, end);
                } else if (!isDurable && voters.size() > 1) {
                    flushes.addWrite(voter, first, end);
                }
            }
            for (Voter writer : writers) {
                setDamaged(writer, first, end, false);
            }
            if (unsettled.remove(first, end) > 0) {
                update(() -> limit(unsettled, UNSETTLED_BYTES_MAX));
            }
            if (isMissed) {
                limitMissed();
            }
            recent[Long.numberOfTrailingZeros(++writes) % RECENT_WRITES] = first;
            return true;
        });
    }

    private void missWrite(Voter voter, long first, long end) {
        excuse(voter, RangeSet.of(first, end));
        boolean isKnown = RangeSet.of(first, end).without(voter.missed).isEmpty();
        if (!isKnown || !voter.hasMissedWrite) {
            voter.hasMissedWrite = true;
            diverge();
        }
        if (isKnown) {
            return;
        }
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
    public void miss(Voter voter, RangeSet ranges) {
        update(() -> {
            excuse(voter, ranges);
            RangeSet added = ranges.without(voter.missed).without(heldOnlyBy(voter, ranges));
            if (!added.isEmpty()) {
                mark(() -> voter.missed.addAll(added));
                limitMissed();
            }
        });
    }

    /// Records that a child lacks some ranges, even if no other child is current there.
    public void outdate(Voter voter, RangeSet ranges) {
        mark(() -> {
            excuse(voter, ranges);
            voter.missed.addAll(ranges);
        });
    }

    /// Records that a child has missed everything, and that none of its data counts.
    public void discardContents(Voter voter) {
        mark(() -> {
            voter.setbacks++;
            voter.missed.add(0, size);
            voter.damaged.clear();
            voter.excused = null;
        });
    }

    /// Takes the vote from a child until it has been compared. What is known to be wrong with it explains differences.
    ///
    /// @param kept where it stays current
    public void distrust(Voter voter, RangeSet kept) {
        mark(() -> {
            RangeSet known = RegionSet.copyOf(Objects.requireNonNullElse(voter.excused, voter.missed));
            known.addAll(voter.damaged);
            voter.missed.addAll(RangeSet.of(0, size).without(kept));
            voter.damaged.removeAll(voter.missed);
            voter.excused = voter.missed.isEmpty() ? null : new RegionSet();
            excuse(voter, known);
            limitMissed();
        });
    }

    /// Records the image that has been admitted as a child.
    public void admit(Voter voter, ChildImage image) {
        update(() -> {
            voter.image = new ChildImage(image.place(), image.version().withoutTime());
            voter.length = voter.gate().size();
            voter.wasAdmitted = true;
            voter.hasMissedWrite = false;
            excluded.remove(Long.valueOf(image.digest()));
        });
    }

    /// Records that nothing in the record applies to an image, until it is admitted.
    public void exclude(ChildImage image) {
        if (!isExcluded(image)) {
            mark(() -> {
                excluded.add(image.digest());
                if (excluded.size() > StateRecord.HISTORY_MAX) {
                    excluded.removeFirst();
                }
            });
        }
    }

    public boolean isExcluded(ChildImage image) {
        return query(() -> excluded.contains(image.digest()));
    }

    /// Returns where the state explains that a child differs from the others.
    public RangeSet explained(Voter voter) {
        return query(() -> {
            RangeSet known = RegionSet.copyOf(Objects.requireNonNullElse(voter.excused, voter.missed));
            known.addAll(voter.damaged);
            known.addAll(unsettled);
            return known;
        });
    }

    private void excuse(Voter voter, RangeSet ranges) {
        voter.setbacks++;
        RegionSet excused = voter.excused;
        if (excused != null) {
            update(() -> excused.addAll(ranges));
            limit(excused, EXCUSED_BYTES_MAX / voters.size());
        }
    }

    /// Returns the parts of some ranges in which none of some children is current and undamaged.
    public RangeSet lackedBy(Predicate<Voter> isAsked, RangeSet ranges) {
        return query(() -> {
            RangeSet rest = ranges.within(0, size);
            voters.stream()
                    .filter(isAsked)
                    .forEach(it -> rest.removeAll(rest.without(it.missed).without(it.damaged)));
            return rest;
        });
    }

    /// Returns the parts of some ranges in which a child is the only current one.
    public RangeSet heldOnlyBy(Voter voter, RangeSet ranges) {
        return query(() -> missedBy(it -> !it.equals(voter), ranges).without(voter.missed));
    }

    /// Returns the parts of some ranges in which none of some children is current.
    public RangeSet missedBy(Predicate<Voter> isAsked, RangeSet ranges) {
        return query(() -> {
            boolean isHeld = voters.stream().anyMatch(it -> isAsked.test(it) && it.missed.isEmpty());
            RangeSet rest = isHeld ? new RangeSet() : ranges.within(0, Long.MAX_VALUE);
            voters.stream().filter(isAsked).forEach(it -> rest.removeAll(rest.without(it.missed)));
            return rest;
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

    /// Records that a child durably holds the right data in some ranges, if a test under the lock confirms that.
    public void makeCurrent(Voter voter, RangeSet ranges, Supplier<Boolean> isValid) {
        boolean isInSync = query(() -> {
            if (!isValid.get() || !ranges.intersects(voter.missed)) {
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
                voter.excused = null;
                voter.hasStaleCache = false;
            }
            return voter.missed.isEmpty();
        });
        if (isInSync) {
            voter.reportInSync();
        }
    }

    public void setDamaged(Voter voter, long first, long end, boolean isDamaged) {
        if (isDamaged || query(() -> voter.damaged.intersects(first, end))) {
            update(() -> {
                if (isDamaged) {
                    voter.damaged.add(first, end);
                } else {
                    voter.damaged.remove(first, end);
                }
                voter.damaged.limit(DAMAGED_RUNS_MAX / all.size());
            });
        }
    }

    /// Whether a power failure would leave the current children equal in a range.
    boolean isAtRest(long first, long end) {
        return query(() -> !unsettled.intersects(first, end)
                && voters.stream().flatMap(it -> it.unflushed.stream()).noneMatch(it -> it.intersects(first, end)));
    }

    RangeSet copyWithinDisk(RegionSet ranges) {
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
                recentWrites(),
                copyWithinDisk(unsettled),
                voters.stream()
                        .filter(it -> !it.isLeaving)
                        .map(it -> new StateRecord.Entry(
                                it.id,
                                it.image,
                                it.copy != null,
                                it.copy == null ? 0 : it.stored,
                                it.length,
                                it.wasAdmitted,
                                it.hasStaleCache && !it.missed.isEmpty(),
                                copyWithinDisk(it.missed),
                                it.excused == null ? null : copyWithinDisk(it.excused),
                                it.damaged.within(0, size)))
                        .toList(),
                List.copyOf(excluded),
                checks.extension(voters.stream()
                        .filter(it -> !it.isLeaving)
                        .flatMap(it -> it.succession(roster).stream())
                        .toList())));
    }
}
