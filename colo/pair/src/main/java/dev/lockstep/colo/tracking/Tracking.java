package dev.lockstep.colo.tracking;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.nbd.MarkedBytes;
import java.time.Duration;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;

/// The part of an [OutOfSyncTracker] that depends on the protocol. Thread-safe.
///
/// The methods with a default concern only one protocol, and do nothing in the other.
public sealed interface Tracking extends MarkedBytes permits PairTracking, MemberTracking {
    /// The properties of a protocol that the data path follows.
    ///
    /// @param marksOnSecondary whether a secondary marks its write-intent bitmap before it writes
    /// @param flushNeedsPeers whether a failure of a peer fails the state machine's flush
    record Rules(boolean marksOnSecondary, boolean flushNeedsPeers) {}

    /// A flush that has begun.
    interface Flush {
        /// Ends the flush.
        ///
        /// @param durable whether all disks have flushed
        void end(boolean durable);
    }

    Rules rules();

    /// Returns the number of bytes that may be out of sync.
    long bytes();

    /// Whether a resync should compare checksums.
    boolean needsChecksums();

    /// Returns the clusters that a new resync must copy.
    ///
    /// @param peerRegions the marks of a member; empty if it has no write-intent bitmap
    ClusterBitmap beginResync(Optional<BitSet> peerRegions);

    /// Returns the pause between two calls of [#clearIdleMarks].
    ///
    /// @param clearInterval a mark is cleared after one to two such intervals without a write
    Duration clearPause(Duration clearInterval);

    /// Flushes the primary's disk together with a peer's.
    interface Flusher {
        List<AttachedPeer> peersInSync();

        void flushWith(AttachedPeer peer) throws BlockException;
    }

    /// Clears the marks of the regions that are no longer written, or asks the state machine to.
    void clearIdleMarks(Flusher primary, Mode mode, Consumer<Event> post) throws BlockException;

    /// Adds a range that the disks have finished writing.
    default void add(long offset, long length) {}

    /// Adds a range that the caller has not locked in [OutOfSyncTracker#ranges].
    default void addUnlocked(long offset, long length) {}

    /// Begins a flush. Call it before flushing any disk.
    default Flush beginFlush() {
        return _ -> {};
    }

    /// Records that a resync has durably copied a range of bytes, and has cleared it in its set.
    default void resynced(long from, long to) throws BlockException {}

    /// Records that the peer has everything, although not all of it may be flushed.
    default void peerInSync() {}

    /// Marks every cluster as out of sync. The caller then sets a new baseline, which makes that durable.
    default void invalidate() {}

    /// Whether [#invalidate] may have added clusters that have no mark.
    default boolean hasUnmarkedClusters() {
        return false;
    }

    /// Adds the regions that a former primary may have written, so that the resync overwrites them.
    default void addDiverged(BitSet regions) throws BlockException {}

    /// Returns a snapshot of the clusters that may be out of sync.
    ClusterBitmap all();

    /// See [OutOfSyncTracker#clear].
    default void clear() {}

    /// See [OutOfSyncTracker#compact].
    default void compact(boolean all) throws BlockException {}

    /// See [OutOfSyncTracker#sweep].
    default void sweep() throws BlockException {}
}
