package dev.lockstep.block.job;

import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import java.util.concurrent.atomic.AtomicLong;

/// Starts writeback of a job's target at intervals. Otherwise the kernel accumulates gigabytes of dirty pages,
/// which delay the job's final flush and any guest flush on the same drive.
final class WriteBehind {
    /// The interval in bytes, large enough for long requests to the drive.
    private static final int STEP_BYTES = 8 << 20;

    private final Graph graph;
    private final Gate target;
    private final AtomicLong copiedBytes = new AtomicLong();

    /// @param target an edge to the job's target
    WriteBehind(Graph graph, Gate target) {
        this.graph = graph;
        this.target = target;
    }

    /// Counts copied bytes. It blocks while the drive's queue is full, so the caller must hold nothing that a guest
    /// needs.
    void count(int bytes) {
        if (copiedBytes.addAndGet(bytes) % STEP_BYTES < bytes) {
            ImageFiles.startWriteback(graph, target);
        }
    }
}
