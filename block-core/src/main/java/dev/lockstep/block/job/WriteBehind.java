package dev.lockstep.block.job;

import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.util.concurrent.atomic.AtomicLong;

/// Has the drive work while a job copies. Left alone the kernel gathers gigabytes of dirty pages,
/// for which the job's last flush waits, and so does a guest that flushes on the same drive.
final class WriteBehind {
    /// Enough for long requests to the drive.
    private static final int STEP_BYTES = 8 << 20;

    private final Graph graph;
    private final Gate target;
    private final AtomicLong copiedBytes = new AtomicLong();

    /// @param target an edge to what the job writes to
    WriteBehind(Graph graph, Gate target) {
        this.graph = graph;
        this.target = target;
    }

    /// Counts what is copied. For the copy's workers, while they hold nothing that a guest needs: it
    /// waits while the drive's queue is full.
    void count(int bytes) {
        if (copiedBytes.addAndGet(bytes) % STEP_BYTES < bytes) {
            start(target);
        }
    }

    private void start(Gate edge) {
        Node node = graph.target(edge);
        if (node == null) {
            return;
        }
        if (node.bare() instanceof FileDevice file) {
            file.startWriteback();
        }
        node.children().forEach((role, child) -> {
            if (!role.equals("backing")) {
                start(child);
            }
        });
    }
}
