package dev.lockstep.control.job;

import dev.lockstep.block.job.JobGroup;
import dev.lockstep.block.job.JobTerms;
import dev.lockstep.block.job.OnError;
import dev.lockstep.control.command.Argument;
import org.jspecify.annotations.Nullable;

/// The arguments that all block jobs share.
@SuppressWarnings("InvalidBlockTag")
public record JobArguments(
        @Nullable String jobId,

        @Argument(value = "The rate limit in bytes per second; 0 for none.", otherwise = "0")
        long speed,

        @Argument(otherwise = "true") boolean autoFinalize,
        @Argument(otherwise = "true") boolean autoDismiss) {
    /// The error policies of a job with a source and a target.
    public record Failures(
            @Argument(otherwise = "\"report\"") OnError onSourceError,
            @Argument(otherwise = "\"report\"") OnError onTargetError) {}

    public JobTerms terms(Failures failures, @Nullable JobGroup group) {
        return new JobTerms(
                autoFinalize, autoDismiss, speed, failures.onSourceError(), failures.onTargetError(), group);
    }
}
