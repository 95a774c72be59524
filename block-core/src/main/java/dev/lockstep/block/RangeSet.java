package dev.lockstep.block;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/// A set of block numbers or byte offsets, whose size in memory follows the number of its runs. Not thread-safe.
///
/// Operations on two sets read them through [#next] and [#runs], so that a subclass can store its runs in another form.
public class RangeSet {
    /// The blocks from `first` to before `end`.
    public record Run(long first, long end) {}

    /// Maps the first block of each run to its end. Runs neither overlap nor touch.
    private final TreeMap<Long, Long> runs = new TreeMap<>();

    public static RangeSet of(long first, long end) {
        RangeSet set = new RangeSet();
        set.add(first, end);
        return set;
    }

    public boolean isEmpty() {
        return runs.isEmpty();
    }

    /// Returns the number of blocks.
    public long count() {
        return runs().stream().mapToLong(run -> run.end - run.first).sum();
    }

    public boolean intersects(long first, long end) {
        return !runs.isEmpty() && next(first).first < end;
    }

    /// Whether two sets have a block in common. It is quick if this one has few runs.
    public boolean intersects(RangeSet other) {
        return runs().stream().anyMatch(run -> other.intersects(run.first, run.end));
    }

    /// Returns a copy of the part from `first` to before `end`.
    public RangeSet within(long first, long end) {
        RangeSet part = new RangeSet();
        for (Run run = next(first); run.first < end; run = next(run.end)) {
            part.add(run.first, Math.min(end, run.end));
        }
        return part;
    }

    /// Returns a copy of the blocks that another set has too.
    public RangeSet within(RangeSet other) {
        return without(without(other));
    }

    /// Returns a copy without the blocks of another set.
    public RangeSet without(RangeSet other) {
        RangeSet rest = new RangeSet();
        rest.addAll(this);
        runs().forEach(run -> rest.removeAll(other.within(run.first, run.end)));
        return rest;
    }

    public void addAll(RangeSet other) {
        other.runs().forEach(run -> add(run.first, run.end));
    }

    public void removeAll(RangeSet other) {
        other.runs().forEach(run -> remove(run.first, run.end));
    }

    public void clear() {
        runs.clear();
    }

    /// If the set has more than a number of runs, closes gaps until it has at most half of that number.
    public void limit(int runsMax) {
        if (runCount() > runsMax) {
            cover(runsMax / 2).forEach(run -> add(run.first, run.end));
        }
    }

    public int runCount() {
        return runs.size();
    }

    public void add(long first, long end) {
        if (first >= end) {
            return;
        }
        Map.Entry<Long, Long> before = runs.floorEntry(first);
        Map.Entry<Long, Long> last = runs.floorEntry(end);
        long from = before != null && before.getValue() >= first ? before.getKey() : first;
        runs.subMap(from, true, end, true).clear();
        runs.put(from, last == null ? end : Math.max(end, last.getValue()));
    }

    /// Returns how many of the blocks were in the set.
    public long remove(long first, long end) {
        long removed = 0;
        for (var run = runs.lowerEntry(end);
                first < end && run != null && run.getValue() > first;
                run = runs.lowerEntry(end)) {
            runs.remove(run.getKey());
            add(run.getKey(), first);
            add(end, run.getValue());
            removed += Math.min(end, run.getValue()) - Math.max(first, run.getKey());
        }
        return removed;
    }

    /// Returns the first run from a block on, without what precedes that block. If there is none, it begins at
    /// [Long#MAX_VALUE].
    public Run next(long from) {
        Map.Entry<Long, Long> run = runs.floorEntry(from);
        if (run == null || run.getValue() <= from) {
            run = runs.higherEntry(from);
        }
        return run == null
                ? new Run(Long.MAX_VALUE, Long.MAX_VALUE)
                : new Run(Math.max(from, run.getKey()), run.getValue());
    }

    /// Returns the first start or end of a run after a block.
    public long nextBoundary(long after) {
        Run run = next(after);
        return run.first > after ? run.first : run.end;
    }

    public List<Run> runs() {
        return runs.isEmpty()
                ? List.of()
                : runs.entrySet().stream()
                        .map(it -> new Run(it.getKey(), it.getValue()))
                        .toList();
    }

    /// Returns at most a number of runs that cover the set. The narrowest gaps are closed first.
    public List<Run> cover(int runsMax) {
        List<Run> all = runs();
        for (long gap = 1; all.size() > runsMax; gap *= 2) {
            List<Run> merged = new ArrayList<>();
            for (Run run : all) {
                boolean joins = !merged.isEmpty() && run.first - merged.getLast().end <= gap;
                merged.add(joins ? new Run(merged.removeLast().first, run.end) : run);
            }
            all = merged;
        }
        return all;
    }
}
