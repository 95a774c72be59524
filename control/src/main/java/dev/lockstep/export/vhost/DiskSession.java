package dev.lockstep.export.vhost;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Export;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// The use of a disk by one connection of a front end. Thread-safe.
public interface DiskSession extends AutoCloseable {
    /// The size of [Lease#history] may not exceed this many bytes.
    int HISTORY_BYTES = 64;

    /// Gives each connection a session.
    @FunctionalInterface
    interface Source {
        /// Opens a session. May wait until the disk is known.
        ///
        /// @param processId the front end's; 0 if it is unknown
        /// @param hasHungUp whether the connection has ended, so that no request in flight is answered
        DiskSession open(int processId, BooleanSupplier hasHungUp) throws BlockException;
    }

    /// A period in which the disk loses no acknowledged write. A request is repeated if its lease ends before it has
    /// completed.
    interface Lease {
        /// Returns the edge for requests.
        Gate gate();

        /// Identifies the contents of the disk, for [#lacksWrites] of a later lease. Not all bytes are zero.
        byte[] history();

        /// Returns whether the disk may lack writes that an earlier lease acknowledged, in this process or another.
        ///
        /// @param history that lease's [#history], padded with zeroes
        /// @param unflushed whether any of the writes was not flushed
        boolean lacksWrites(byte[] history, boolean unflushed);

        /// Returns whether unflushed writes depend on a mapping log, which another host does not have.
        default boolean logsWrites() {
            return false;
        }

        /// Returns whether only the kernel touches the buffer of a non-blocking request, so that it may be guest
        /// memory.
        default boolean isPlainFile() {
            return false;
        }
    }

    /// Returns the export that provides the size, the permissions and the statistics.
    Export export();

    /// Returns whether the next session's leases can find out what a failed flush has lost.
    default boolean verifiesWrites() {
        return true;
    }

    /// Returns the current lease, or null if [#awaitLease] must be called. Does not block.
    @Nullable
    Lease leaseNow();

    /// Waits for a lease.
    Lease awaitLease() throws BlockException;

    /// Ends the session. No request is in flight.
    @Override
    default void close() {}
}
