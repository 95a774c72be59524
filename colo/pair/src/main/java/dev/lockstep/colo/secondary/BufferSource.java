package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.colo.machine.Identity;

/// Creates and releases the two buffers of a checkpoint.
///
/// Buffers are created empty, named after their checkpoint, used and released. At most two sets are in
/// use at once: the current checkpoint's and the next one's.
interface BufferSource extends AutoCloseable {
    /// Returns empty buffers that belong to no checkpoint yet.
    Layers fresh(Gate disk, ByteBudget budget) throws BlockException;

    /// Assigns empty buffers to a checkpoint, durably if they are durable.
    void name(Layers fresh, Identity checkpoint) throws BlockException;

    /// Discards buffers. No request may be in flight.
    void release(Layers old);

    /// Whether buffers outlive their process and a power cut.
    boolean isDurable();

    /// Closes the remaining buffers. A later process can reopen durable ones.
    @Override
    void close();

    /// Returns a source of volatile buffers.
    static BufferSource of(BufferStore stores) {
        return new BufferSource() {
            @Override
            public Layers fresh(Gate disk, ByteBudget budget) throws BlockException {
                return Layers.create(disk, stores, budget);
            }

            @Override
            public void name(Layers fresh, Identity checkpoint) {}

            @Override
            public void release(Layers old) {
                old.close();
            }

            @Override
            public boolean isDurable() {
                return false;
            }

            @Override
            public void close() {}
        };
    }
}
