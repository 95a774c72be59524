package dev.lockstep.block.graph;

import dev.lockstep.block.BlockDevice;

/// A device that observes the events of its parent, as `blkdebug` does. The parent looks it up once with [#below].
@FunctionalInterface
public interface StepObserver {
    /// Reports an event that is about to happen. The caller may hold locks, so this blocks only at a breakpoint.
    void before(Step step);

    /// The observer behind a gate, or one that does nothing.
    static StepObserver below(Gate gate) {
        return of(gate.device());
    }

    /// The device if it is an observer, or an observer that does nothing.
    static StepObserver of(BlockDevice device) {
        return device instanceof StepObserver observer ? observer : Nobody.INSTANCE;
    }

    /// The observer that does nothing. It is a single class, so the JIT compiler reduces a call to a comparison.
    enum Nobody implements StepObserver {
        /// The only instance.
        INSTANCE;

        @Override
        public void before(Step step) {}
    }
}
