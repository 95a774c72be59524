package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;

/// A device whose size can change while it is open. Its [dev.lockstep.block.BlockDevice#size] changes only through
/// these calls, so a gate's cached size is always right.
public interface Resizable {
    /// The client of an export whose server may enlarge it. The client keeps its size, so it must be opened again.
    interface Export {
        /// Whether the server offers that. It does not block.
        boolean canGrow();

        /// Has the server add at least a number of bytes to the size that this client has.
        void growBy(long bytes) throws BlockException;
    }

    /// Adopts the size of the underlying device if that has grown. A device that has shrunk keeps its reported
    /// size. Does not block.
    ///
    /// @return the new size in bytes
    long remeasure();

    /// Grows the device with zeroes, or shrinks it. No request may be in flight.
    ///
    /// @throws BlockException with `UNSUPPORTED` if the size is fixed, or `INVALID` if this exact size is not
    ///     possible
    void resize(long bytes) throws BlockException;

    /// Grows the device with zeroes to at least this size, while requests may be in flight. Formats grow their
    /// files this way.
    ///
    /// @throws BlockException with `NO_SPACE` if the device cannot grow
    default void grow(long bytes) throws BlockException {
        throw new BlockException(
                BlockException.Kind.NO_SPACE,
                "the underlying device cannot grow; extend it to %d bytes first".formatted(bytes));
    }

    /// Whether the device can grow only through [#resize], with no request in flight. An image
    /// format does; a gate then drains itself for [#grow].
    default boolean growsByResize() {
        return false;
    }

    /// Whether the device preallocates when it grows, so that the caller need not.
    default boolean growsAhead() {
        return false;
    }

    /// Whether space gained by [#grow] or [#resize] may hold old data instead of zeroes. True for a
    /// host block device, which its volume manager extends.
    default boolean growsWithStaleData() {
        return false;
    }

    /// Whether only the operator can make the device larger, as with a host block device or a part of a file.
    default boolean hasSizeLimit() {
        return growsWithStaleData();
    }

    /// Whether the device behind a gate preallocates when it grows.
    static boolean growsAhead(Gate gate) {
        return gate.device() instanceof Resizable below && below.growsAhead();
    }
}
