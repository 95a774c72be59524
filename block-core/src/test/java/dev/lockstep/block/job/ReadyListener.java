package dev.lockstep.block.job;

import dev.lockstep.block.job.LiveJob.Status;

/// A job listener that records only readiness, for tests that inspect the job directly.
final class ReadyListener implements LiveListener {
    /// Whether a job has reported that it is ready.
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
