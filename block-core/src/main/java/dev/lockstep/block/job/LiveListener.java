package dev.lockstep.block.job;

import dev.lockstep.block.copy.CopyControl.Side;
import dev.lockstep.block.job.LiveJob.Status;

/// Receives a job's events in order. The methods must not block.
public interface LiveListener {
    /// The job's status has changed.
    void changed(LiveJob job, Status status);

    /// The job has become ready.
    void ready(LiveJob job);

    /// The job waits for [LiveJob#finish].
    void pending(LiveJob job);

    /// A request of the job has failed.
    ///
    /// @param action the job's reaction: [OnError#REPORT], [OnError#IGNORE] or [OnError#STOP]
    default void failed(LiveJob job, Side side, OnError action) {}

    /// The job has ended. [LiveJob#error] and [LiveJob#isCancelled] give the outcome.
    void ended(LiveJob job);
}
