package dev.lockstep.block.job;

import org.jspecify.annotations.Nullable;

/// The options that all block jobs share.
///
/// @param autoFinalize whether the job changes the graph without `job-finalize`
/// @param autoDismiss whether the job is removed without `job-dismiss`
/// @param bytesPerSecond the read rate limit; 0 for none
/// @param group the jobs with which it succeeds or fails; null for none
public record JobTerms(
        boolean autoFinalize,
        boolean autoDismiss,
        long bytesPerSecond,
        OnError onSourceError,
        OnError onTargetError,
        @Nullable JobGroup group) {
    /// Options for an ungrouped job that finalizes and dismisses itself and ends at the first error.
    public static final JobTerms ALONE = new JobTerms(true, true, 0, OnError.REPORT, OnError.REPORT, null);
}
