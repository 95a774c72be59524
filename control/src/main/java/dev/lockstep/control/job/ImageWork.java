package dev.lockstep.control.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobTerms;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.job.LiveWork;
import dev.lockstep.block.job.OnError;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.Collection;
import java.util.Set;

/// The driver of a job that creates or amends an image, or maintains a quorum. The job remains until `job-dismiss`.
@SuppressWarnings("InvalidBlockTag")
public record ImageWork(Step step) implements LiveWork {
    /// The job's work, which can be paused and cancelled only where it calls [LiveJob#advance].
    public interface Step {
        void run(LiveJob job) throws IOException;
    }

    /// Starts the job.
    ///
    /// @param nodes the nodes that are busy while it runs
    public static void start(JobCommands jobs, String id, String type, Collection<Node> nodes, Step step)
            throws QmpException {
        JobTerms terms = new JobTerms(true, false, 0, OnError.REPORT, OnError.REPORT, null);
        jobs.start(id, type, terms, new ImageWork(step), nodes);
    }

    /// Whether the `block-job-*` commands and events apply to a job. They do not apply to the jobs of this driver.
    static boolean isOnDisk(LiveJob job) {
        return !Set.of("create", "amend").contains(job.type()) && !job.type().startsWith("quorum-");
    }

    @Override
    public void run(LiveJob job) throws BlockException {
        try {
            step.run(job);
        } catch (BlockException e) {
            throw e;
        } catch (IOException e) {
            Kind kind = e instanceof QmpException ? Kind.INVALID : Kind.IO;
            throw new BlockException(kind, String.valueOf(e.getMessage()), e);
        }
    }

    @Override
    public void commit() {}

    @Override
    public void abort() {}
}
