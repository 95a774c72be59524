package dev.lockstep.block.graph;

/// A device that may forward writes to a place where no read finds them. See [Gate#isWriteOnly].
public interface WriteOnlyCapable {
    /// Whether every read fails. The result does not change while the device is open.
    boolean isWriteOnly();
}
