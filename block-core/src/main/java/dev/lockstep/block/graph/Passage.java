package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;

/// Counts work as in flight through a gate although it does not pass through it, as when a job operates on its
/// filter directly. Graph changes wait until it is closed. The work must not use the same gate.
public final class Passage implements AutoCloseable {
    private final Gate gate;

    /// Waits until the gate is open.
    public Passage(Gate gate) throws BlockException {
        this.gate = gate;
        Child _ = gate.enter();
    }

    @Override
    public void close() {
        gate.leave();
    }
}
