package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;

/// A device whose length can change while it is open. Its [dev.lockstep.block.BlockDevice#size]
/// changes through these calls alone, so who holds a gate to it never meets a length that the gate
/// does not know.
public interface Resizable {
    /// Looks whether what is below has become longer, by somebody else's doing, and if so takes on
    /// its length. What has become shorter keeps the length that was told. Does not block: it looks
    /// at what is in memory.
    ///
    /// @return the length from now on
    long remeasure();

    /// Makes the device longer, by bytes that read as zeroes, or shorter. No request is in flight.
    ///
    /// @throws BlockException with `UNSUPPORTED` if the length of this device is fixed, with
    ///     `INVALID` if it cannot be exactly that long
    void resize(long bytes) throws BlockException;

    /// Makes the device at least so long, by bytes that read as zeroes, while requests may be in
    /// flight: how the file of a format grows. Does nothing if it is that long already.
    ///
    /// @throws BlockException with `NO_SPACE` if this device cannot grow like that
    default void grow(long bytes) throws BlockException {
        throw new BlockException(
                BlockException.Kind.NO_SPACE,
                "the device below cannot become longer than it is: make it %d bytes long first".formatted(bytes));
    }

    /// Whether the device can grow only through [#resize], with no request in flight. An image
    /// format does; a gate then drains itself for [#grow].
    default boolean growsByResize() {
        return false;
    }

    /// Whether the device takes more space than it is asked for when it grows, so that who asks
    /// need not.
    default boolean growsAhead() {
        return false;
    }

    /// Whether space gained by [#grow] or [#resize] may hold old data instead of zeroes. True for a
    /// host block device, which its volume manager extends.
    default boolean growsWithStaleData() {
        return false;
    }

    /// Whether what a gate leads to does so.
    static boolean growsAhead(Gate gate) {
        return gate.device() instanceof Resizable below && below.growsAhead();
    }
}
