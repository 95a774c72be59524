package dev.lockstep.nbd;

import dev.lockstep.block.ExtentLimit;
import java.util.ArrayList;
import java.util.List;

/// A context with one flag.
record MarkedContext(String name, MarkedBytes marked) implements MetaContext {
    private static final long MARKED = 1;

    /// A list of 4096 extents takes about 100 KiB. The next query continues from its end.
    private static final int STATUSES_MAX = 4096;

    @Override
    public List<Status> statuses(long offset, long length) {
        List<Status> found = new ArrayList<>();
        long end = offset + length;
        for (long at = offset; at < end && found.size() < ExtentLimit.of(STATUSES_MAX); ) {
            long firstMarked = marked.nextMarked(at);
            boolean isMarked = firstMarked == at;
            // A bit may change between the two calls, so the extent may be empty.
            long next = Math.min(end, isMarked ? marked.nextUnmarked(at) : firstMarked);
            if (next > at) {
                found.add(new Status(next - at, isMarked ? MARKED : 0));
                at = next;
            }
        }
        return found;
    }

    /// A block is marked if any byte of it is.
    @Override
    public long mixed(long one, long other) {
        return one | other;
    }
}
