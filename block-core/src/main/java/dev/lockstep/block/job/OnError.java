package dev.lockstep.block.job;

import dev.lockstep.block.BlockException.Kind;

/// A job's reaction to an I/O error.
public enum OnError {
    /// Fail the job.
    REPORT,
    /// Retry the request. A stream skips unreadable data instead.
    IGNORE,
    /// Pause if the target is out of space, and fail otherwise.
    ENOSPC,
    /// Pause, and retry when the job is resumed.
    STOP,
    /// An alias of `ENOSPC`.
    AUTO;

    /// The reaction to one error: `REPORT`, `IGNORE` or `STOP`.
    OnError against(Kind failure) {
        return switch (this) {
            case REPORT, IGNORE, STOP -> this;
            case ENOSPC, AUTO -> failure == Kind.NO_SPACE ? STOP : REPORT;
        };
    }
}
