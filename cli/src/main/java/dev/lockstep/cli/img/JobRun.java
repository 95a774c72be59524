package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.job.Job;
import dev.lockstep.cli.common.CopyProgress;

/// Runs a job in the foreground.
final class JobRun {
    private JobRun() {}

    /// Runs a job until it completes or the user presses Ctrl-C.
    ///
    /// @param progress whether to show progress
    static void run(Job job, boolean progress) throws BlockException {
        try (Interruption interruption = new Interruption()) {
            interruption.stops(() -> job.cancel(Interruption.failure()));
            try (CopyProgress reporting = PercentProgress.start(progress, job::doneBytes, job.totalBytes())) {
                job.run();
                reporting.complete();
            }
        }
    }
}
