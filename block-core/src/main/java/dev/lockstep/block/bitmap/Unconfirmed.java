package dev.lockstep.block.bitmap;

/// Tracks the clusters that were sent to a replica and not yet acknowledged. Not thread-safe.
///
/// Writes have ascending sequence numbers, and an acknowledgement covers everything up to a number. A cluster may
/// stay tracked for about one more window of writes than necessary.
public final class Unconfirmed {
    /// The clusters sent up to sequence number `boundary`.
    private ClusterBitmap older;

    private long boundary;

    /// The clusters sent after `boundary`.
    private ClusterBitmap newer;

    private long newest;

    /// Creates an empty tracker for a disk of this many clusters.
    public Unconfirmed(long clusters) {
        older = new ClusterBitmap(clusters);
        newer = new ClusterBitmap(clusters);
    }

    /// Records that the clusters from `from` to before `to` were sent. Sequence numbers must not decrease.
    public void add(long from, long to, long number) {
        newer.set(from, to);
        newest = number;
    }

    /// Records an acknowledgement of everything up to a sequence number.
    public void confirm(long number) {
        while (number >= boundary && older.count() + newer.count() > 0) {
            older = newer;
            boundary = newest;
            newer = new ClusterBitmap(older.size());
        }
    }

    /// Whether all writes to the clusters from `from` to before `to` are acknowledged.
    public boolean noneSet(long from, long to) {
        return older.noneSet(from, to) && newer.noneSet(from, to);
    }

    /// Moves all unacknowledged clusters into `lost`, after the connection has ended.
    public void moveTo(ClusterBitmap lost) {
        lost.setAll(older);
        lost.setAll(newer);
        older.clear();
        newer.clear();
    }
}
