package dev.lockstep.block.job;

import dev.lockstep.block.job.LiveJob.Status;

/// For jobs that a test looks at itself.
final class Silent implements LiveListener {
    /// Whether one was called ready.
    volatile boolean ready;

    @Override
    public void changed(LiveJob job, Status status) {}

    @Override
    public void ready(LiveJob job) {
        ready = true;
    }

    @Override
    public void pending(LiveJob job) {}

    @Override
    public void ended(LiveJob job) {}
}
