package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockException;

/// Reports the failures of the primary's requests, and tracks whether the disk has unflushed writes. If
/// it has none, a checkpoint skips the flush while the guest is suspended.
final class TargetObserver implements ObservedDevice.Observer {
    private final SecondaryStack.Listener listener;

    /// Set after each write and cleared before each flush, so it stays set for a write that a flush may
    /// have missed.
    private volatile boolean unflushed = true;

    TargetObserver(SecondaryStack.Listener listener) {
        this.listener = listener;
    }

    /// Whether the disk may have unflushed writes of the primary. Exact while none of its requests is
    /// in flight.
    boolean isUnflushed() {
        return unflushed;
    }

    @Override
    public void afterWrite() {
        unflushed = true;
    }

    @Override
    public void beforeFlush() {
        unflushed = false;
    }

    @Override
    public void failed(BlockException cause) {
        unflushed = true;
        listener.targetFailed(cause);
    }
}
