package dev.lockstep.block.qcow2.table;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

/// Clusters that have lost a reference.
///
/// @param why the reason
record Unmapped(HostRange range, Freed why) {
    /// Returns ranges in the order of the file, with adjacent ones merged, so that few discards free them.
    static List<Unmapped> merged(List<Unmapped> ranges) {
        List<Unmapped> merged = new ArrayList<>();
        ranges.stream()
                .sorted(Comparator.comparingLong(it -> it.range().cluster()))
                .forEach(it -> add(merged, it.range(), it.why()));
        return merged;
    }

    /// Appends a range to a list, merging it with the last element if they are adjacent.
    static void add(List<Unmapped> list, HostRange range, Freed why) {
        Unmapped last = list.isEmpty() ? null : list.getLast();
        if (last != null && last.why() == why && last.range().end() == range.cluster()) {
            HostRange before = list.removeLast().range();
            list.add(new Unmapped(new HostRange(before.cluster(), before.count() + range.count()), why));
        } else {
            list.add(new Unmapped(range, why));
        }
    }
}
