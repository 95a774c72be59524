package dev.lockstep.block.quorum.vote;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

/// Chooses the child for a read.
///
/// Children of similar speed keep their order, so that one of them has the data in its cache and sees sequential reads
/// as such.
public final class ReadOrder {
    /// A child is slow if its reads take this many times as long as those of the fastest, plus `MARGIN_NANOS`.
    private static final int SLOW_FACTOR = 4;

    private static final long MARGIN_NANOS = 1_000_000;

    private ReadOrder() {}

    /// Returns some children with the local ones first, then the remote ones, and then the slow ones by their speed.
    public static List<Voter> of(List<Voter> children) {
        long fastest = Long.MAX_VALUE;
        for (Voter child : children) {
            fastest = Math.min(fastest, child.readNanos);
        }
        record Ranked(Voter child, long rank) {}
        List<Ranked> ranked = new ArrayList<>(children.size());
        for (Voter child : children) {
            long nanos = child.readNanos;
            boolean isSlow = nanos > SLOW_FACTOR * fastest + MARGIN_NANOS;
            ranked.add(new Ranked(child, isSlow ? nanos : child.isRemote() ? 1 : 0));
        }
        ranked.sort(Comparator.comparingLong(Ranked::rank));
        List<Voter> order = new ArrayList<>(children.size());
        ranked.forEach(it -> order.add(it.child));
        return order;
    }
}
