package dev.lockstep.block.job;

import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import java.util.concurrent.atomic.AtomicLong;

/// Starts writeback of a copy's target at intervals. Otherwise the kernel accumulates gigabytes of dirty pages,
/// which delay the copy's final flush and any guest flush on the same drive.
public final class WriteBehind implements CopyControl {
    /// The interval in bytes, large enough for long requests to the drive.
    private static final int STEP_BYTES = 8 << 20;

    private final Runnable startWriteback;
    private final AtomicLong copiedBytes = new AtomicLong();

    /// @param target an edge to the copy's target
    public WriteBehind(Graph graph, Gate target) {
        this(() -> ImageFiles.startWriteback(graph, target));
    }

    /// Creates an instance for a target outside a graph.
    public WriteBehind(Runnable startWriteback) {
        this.startWriteback = startWriteback;
    }

    /// Counts copied bytes. It blocks while the drive's queue is full, so the caller must hold nothing that a guest
    /// needs.
    void count(int bytes) {
        if (copiedBytes.addAndGet(bytes) % STEP_BYTES < bytes) {
            startWriteback.run();
        }
    }

    /// Counts each chunk with its maximum size, in a copy that has no other control.
    @Override
    public void await(int bytes) {
        count(bytes);
    }
}
