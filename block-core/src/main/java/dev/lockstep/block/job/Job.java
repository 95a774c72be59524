package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.graph.CopiedData;
import dev.lockstep.block.graph.Gate;

/// An offline operation on images, implemented as a copy of selected ranges.
public abstract sealed class Job permits CommitJob, RebaseJob {
    private final DeviceCopy copy;
    private final CopiedData written;
    private final long totalBytes;

    /// @param written the copy's target
    /// @param totalBytes the size of the source image
    Job(DeviceCopy copy, Gate written, long totalBytes) {
        this.copy = copy;
        this.written = new CopiedData(written);
        this.totalBytes = totalBytes;
    }

    /// Runs the job and flushes the target. Call it once.
    ///
    /// @throws BlockException on an I/O error, or the cause given to [#cancel]; the top image's visible content is
    ///     unchanged
    public final void run() throws BlockException {
        copy.run();
        written.makeDurable();
    }

    /// Makes [#run] throw `cause` soon.
    public final void cancel(BlockException cause) {
        copy.cancel(cause);
    }

    /// The number of bytes processed.
    public final long doneBytes() {
        return copy.doneBytes();
    }

    /// The total number of bytes to process.
    public final long totalBytes() {
        return totalBytes;
    }
}
