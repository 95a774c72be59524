package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.graph.Gate;
import org.jspecify.annotations.Nullable;

/// The clusters of an overlay, and the map of which ones are present.
sealed interface ClusterStore permits VolatileStore, DurableStore {
    /// Returns the size of the disk in bytes.
    long size();

    /// Returns the cluster size in bytes.
    int clusterBytes();

    /// Returns the device that has each held cluster at its offset on the disk.
    Gate data();

    /// The clusters that are held.
    ClusterBitmap held();

    /// Returns the held clusters that are known to be as durable as the store; possibly not all of
    /// them.
    ClusterBitmap kept();

    /// Reserves the space that [#sync] needs to record the clusters `[from, to)`. Called before [#hold].
    default void reserve(long from, long to) throws BlockException {}

    /// Returns whether [#reserve] has nothing to do.
    default boolean isReserved(long from, long to) {
        return true;
    }

    /// Whether a kill of the process would lose a held cluster that the store should keep.
    default boolean needsSync() {
        return false;
    }

    /// Marks the clusters `[from, to)`, which are complete in [#data], as held. Returns how many were
    /// not held.
    long hold(long from, long to);

    /// Drops the clusters `[from, to)`, whose data is on the backing device. Returns how many were
    /// held.
    long drop(long from, long to);

    /// Makes earlier writes, holds and drops durable, if the store is. After a failure the next call
    /// retries, unless a file has lost data.
    ///
    /// @param backing flushed before drops are stored; null if there is none
    void sync(@Nullable Gate backing) throws BlockException;

    /// Drops all clusters atomically, and durably if the store is durable.
    void empty() throws BlockException;

    /// Durably records another backing file.
    ///
    /// @param format its format; empty to probe it
    void nameBacking(String file, String format) throws BlockException;

    /// Deletes the mapping log, if the store has one.
    default void closeLog() throws BlockException {}

    /// Whether nothing may be written.
    default boolean readOnly() {
        return data().capabilities().readOnly();
    }

    /// Closes what the store owns.
    void close() throws BlockException;
}
