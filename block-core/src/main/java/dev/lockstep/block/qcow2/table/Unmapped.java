package dev.lockstep.block.qcow2.table;

import java.util.List;

/// Clusters that have lost a reference.
///
/// @param why the reason
record Unmapped(HostRange range, Freed why) {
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
