package dev.lockstep.block.checksum;

import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;

/// The blocks of an image that are not simply covered by a matching checksum. It does no I/O. Thread-safe.
final class BlockLedger {
    /// The number of runs for which the header has space, for each entry.
    static final int RUNS_MAX = 12_000;

    /// The number of runs of bad blocks at which a primary stops splitting lost ones. The header's remaining space for
    /// bad blocks takes the writes that are in flight then.
    static final int SPLIT_RUNS_MAX = 2 * RUNS_MAX;

    /// The number of runs of undecided blocks for which the header has space.
    static final int UNDECIDED_RUNS_MAX = 1_000;

    /// What is known about a block. The order is part of the file's format.
    enum Entry {
        /// It has no checksum until the replicas have been compared.
        UNCHECKED,
        /// A crash or a failed request may have separated it from its checksum.
        UNSETTLED,
        /// The drive has failed to read it.
        UNREADABLE,
        /// It is bad, and its checksum still identifies the right data.
        DAMAGED,
        /// The image lacks its content. Its checksum means nothing, unless it is also [#DAMAGED].
        LOST,
        /// The replicas have differed in it without evidence for any copy, and it has not been written since.
        UNDECIDED
    }

    /// What a mismatch with the checksum of an unchecked or unsettled block shows.
    enum Trust {
        /// Nothing, because a crash or a loss of checksums may have left the checksum older than the last write.
        NONE,
        /// The block is damaged.
        FULL,
        /// The block is damaged, or another program has made a change that must be kept.
        UNLESS_MODIFIED
    }

    /// The entries of bad blocks.
    static final List<Entry> FAULTS = List.of(Entry.UNREADABLE, Entry.DAMAGED, Entry.LOST);

    private interface Unlock extends AutoCloseable {
        @Override
        void close();
    }

    /// Guards the sets, and every change of the other fields.
    private final ReentrantLock lock = new ReentrantLock();

    private final Unlock unlock = lock::unlock;
    private final Map<Entry, RangeSet> sets = new EnumMap<>(Entry.class);

    /// The checksums of the wrong data in bad blocks, which show whether another program has overwritten them.
    private final TreeMap<Long, Integer> wrongData = new TreeMap<>();

    /// Whether any block is unreadable, damaged or lost. It lets requests avoid the lock.
    private volatile boolean hasFaults;

    /// Counts the changes that a flush must make durable: a crash must neither revive nor hide a loss.
    private final AtomicLong urgentChanges = new AtomicLong();

    /// Counts the changes of all entries except [Entry#UNSETTLED], which the marks imply.
    private final AtomicLong changes = new AtomicLong();

    private final AtomicLong repairedBlocks = new AtomicLong();

    /// Counts the losses of checksums, which void any computation that is in progress.
    private final AtomicLong checksumLosses = new AtomicLong();

    /// It rises only when no block is unchecked or unsettled.
    private volatile Trust trust = Trust.NONE;

    private Unlock lock() {
        lock.lock();
        return unlock;
    }

    private RangeSet set(Entry entry) {
        return sets.computeIfAbsent(entry, _ -> new RangeSet());
    }

    boolean has(Entry entry, long block) {
        return next(entry, block).first() == block;
    }

    Run next(Entry entry, long from) {
        try (var _ = lock()) {
            return set(entry).next(from);
        }
    }

    /// Returns the first unreadable, damaged or lost block from one on, or [Long#MAX_VALUE].
    long nextFault(long from) {
        return hasFaults
                ? FAULTS.stream().mapToLong(it -> next(it, from).first()).min().orElseThrow()
                : Long.MAX_VALUE;
    }

    /// Returns the first bad, unchecked or unsettled block from one on, or [Long#MAX_VALUE].
    long nextUnproven(long from) {
        return Math.min(
                nextFault(from),
                Math.min(
                        next(Entry.UNCHECKED, from).first(),
                        next(Entry.UNSETTLED, from).first()));
    }

    /// Judges a block that the drive has read.
    BlockState judge(long block, boolean matches) {
        try (var _ = lock()) {
            if (has(Entry.LOST, block)) {
                return BlockState.BAD;
            }
            if (matches) {
                return BlockState.GOOD;
            }
            return !has(Entry.DAMAGED, block) && (has(Entry.UNCHECKED, block) || has(Entry.UNSETTLED, block))
                    ? BlockState.UNVERIFIED
                    : BlockState.BAD;
        }
    }

    /// Adds blocks, and returns false if the entry is a fault or [Entry#UNDECIDED], and has too many runs.
    boolean add(Entry entry, long first, long end) {
        try (var _ = lock()) {
            Run known = next(entry, first);
            if (first >= end || (known.first() == first && known.end() >= end)) {
                return true;
            }
            if (isFull(entry)) {
                return false;
            }
            set(entry).add(first, end);
            changed(entry, entry == Entry.LOST || (entry == Entry.DAMAGED && has(Entry.LOST, first)));
            return true;
        }
    }

    /// Adds unchecked or unsettled blocks, for a reason that does not make their stored checksums outdated.
    void addUnconfirmed(Entry entry, long first, long end) {
        try (var _ = lock()) {
            if (set(Entry.UNCHECKED).runCount() + set(Entry.UNSETTLED).runCount() == 0) {
                trust = Trust.FULL;
            }
            add(entry, first, end);
        }
    }

    Trust trust() {
        return trust;
    }

    void setTrust(Trust trust) {
        try (var _ = lock()) {
            this.trust = trust;
        }
    }

    /// Lowers [Trust#FULL] to [Trust#UNLESS_MODIFIED].
    void allowModifications() {
        try (var _ = lock()) {
            trust = trust == Trust.FULL ? Trust.UNLESS_MODIFIED : trust;
        }
    }

    private boolean isFull(Entry entry) {
        return switch (entry) {
            case UNCHECKED, UNSETTLED -> false;
            case UNREADABLE, DAMAGED -> set(entry).runCount() >= RUNS_MAX / 2;
            // A new member must accept all the runs into which writes have split the primary's bad blocks.
            case LOST -> faultRuns() >= FAULTS.size() * RUNS_MAX;
            case UNDECIDED -> set(entry).runCount() >= UNDECIDED_RUNS_MAX;
        };
    }

    /// Returns how many of the blocks had the entry.
    long remove(Entry entry, long first, long end) {
        try (var _ = lock()) {
            long removed = set(entry).remove(first, end);
            if (removed > 0) {
                changed(entry, FAULTS.contains(entry) || entry == Entry.UNDECIDED);
            }
            return removed;
        }
    }

    private void changed(Entry entry, boolean isUrgent) {
        if (entry != Entry.UNSETTLED) {
            hasFaults = FAULTS.stream().anyMatch(it -> set(it).runCount() > 0);
            changes.incrementAndGet();
            urgentChanges.addAndGet(isUrgent ? 1 : 0);
        }
    }

    /// Records that blocks and their checksums have been replaced.
    void written(long first, long end) {
        try (var _ = lock()) {
            if (set(Entry.UNSETTLED).runCount() < RUNS_MAX) {
                remove(Entry.UNSETTLED, first, end);
            }
            remove(Entry.UNDECIDED, first, end);
            if (hasFaults) {
                long faulty = Math.max(remove(Entry.UNREADABLE, first, end), remove(Entry.DAMAGED, first, end));
                // A lost block is not a fault of this drive.
                repairedBlocks.addAndGet(Math.max(0, faulty - remove(Entry.LOST, first, end)));
                wrongData.subMap(first, end).clear();
            }
        }
    }

    /// Removes all entries of some blocks.
    void forget(long first, long end) {
        try (var _ = lock()) {
            for (Entry entry : Entry.values()) {
                remove(entry, first, end);
            }
            wrongData.subMap(first, end).clear();
        }
    }

    /// Records the checksum of what a bad block holds, if the header has space for it.
    void noteWrongData(long block, int checksum) {
        try (var _ = lock()) {
            if (nextFault(block) == block && (wrongData.size() < RUNS_MAX / 2 || wrongData.containsKey(block))) {
                wrongData.put(block, checksum);
            }
        }
    }

    Map<Long, Integer> wrongData() {
        try (var _ = lock()) {
            return new TreeMap<>(wrongData);
        }
    }

    /// Records that the checksums of some blocks are gone. Wrong data could match what has replaced them, so the
    /// damaged blocks become lost.
    void loseChecksums(long first, long end) {
        try (var _ = lock()) {
            trust = Trust.NONE;
            RangeSet wrong = new RangeSet();
            runs(Entry.DAMAGED).forEach(run -> wrong.add(Math.max(first, run.first()), Math.min(end, run.end())));
            runs(Entry.UNREADABLE).forEach(run -> wrong.remove(run.first(), run.end()));
            wrong.runs().forEach(run -> set(Entry.LOST).add(run.first(), run.end()));
            remove(Entry.DAMAGED, first, end);
            add(Entry.UNCHECKED, first, end);
            checksumLosses.incrementAndGet();
        }
    }

    /// Removes an entry whose checksums have been computed, unless checksums were lost meanwhile.
    void computed(Entry entry, long first, long end, long lossesBefore) {
        try (var _ = lock()) {
            if (checksumLosses.get() == lossesBefore) {
                remove(entry, first, end);
            }
            if (entry == Entry.UNCHECKED) {
                remove(Entry.UNDECIDED, first, end);
            }
        }
    }

    /// Returns the first run of unsettled blocks that begins with one that is not known to be unreadable.
    Run nextToSettle() {
        try (var _ = lock()) {
            Run run = next(Entry.UNSETTLED, 0);
            while (run.first() < run.end() && has(Entry.UNREADABLE, run.first())) {
                run = next(Entry.UNSETTLED, next(Entry.UNREADABLE, run.first()).end());
            }
            return run;
        }
    }

    List<Run> runs(Entry entry) {
        try (var _ = lock()) {
            return set(entry).runs();
        }
    }

    /// Returns the blocks that are unreadable, damaged or lost.
    List<Run> faults() {
        if (!hasFaults) {
            return List.of();
        }
        try (var _ = lock()) {
            RangeSet all = new RangeSet();
            FAULTS.forEach(entry -> runs(entry).forEach(run -> all.add(run.first(), run.end())));
            return all.runs();
        }
    }

    /// Whether a write of some blocks would split a run of bad blocks, of which there are too many already.
    boolean splitsTooManyRuns(long first, long end) {
        if (!hasFaults || first == 0) {
            return false;
        }
        try (var _ = lock()) {
            return faultRuns() >= SPLIT_RUNS_MAX
                    && FAULTS.stream()
                            .map(entry -> next(entry, first - 1))
                            .anyMatch(run -> run.first() < first && run.end() > end);
        }
    }

    private int faultRuns() {
        return FAULTS.stream().mapToInt(entry -> set(entry).runCount()).sum();
    }

    /// Returns the runs of every entry, as they are to be stored. If the header is too small, runs are merged, which
    /// gives the blocks between them the entry too. The bad blocks share their space. Undecided runs are dropped
    /// instead, because a resync must copy the blocks between them.
    Map<Entry, List<Run>> save() {
        try (var _ = lock()) {
            Map<Entry, List<Run>> saved = new EnumMap<>(Entry.class);
            boolean faultsFit = faultRuns() <= FAULTS.size() * RUNS_MAX;
            for (Entry entry : Entry.values()) {
                RangeSet set = set(entry);
                if (entry == Entry.UNDECIDED) {
                    saved.put(
                            entry, set.runs().stream().limit(UNDECIDED_RUNS_MAX).toList());
                } else {
                    saved.put(entry, faultsFit && FAULTS.contains(entry) ? set.runs() : set.cover(RUNS_MAX));
                }
            }
            return saved;
        }
    }

    /// Adds the runs that [#save] has returned.
    void load(Map<Entry, List<Run>> saved) {
        try (var _ = lock()) {
            saved.forEach((entry, runs) -> {
                runs.forEach(run -> set(entry).add(run.first(), run.end()));
                changed(entry, false);
            });
        }
    }

    long changes() {
        return changes.get();
    }

    long urgentChanges() {
        return urgentChanges.get();
    }

    long checksumLosses() {
        return checksumLosses.get();
    }

    void countRepairs(long blocks) {
        repairedBlocks.addAndGet(blocks);
    }

    long repairedBlocks() {
        return repairedBlocks.get();
    }
}
