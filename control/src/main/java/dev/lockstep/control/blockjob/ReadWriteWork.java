package dev.lockstep.control.blockjob;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.job.LiveWork;
import dev.lockstep.block.job.Relink;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Wraps the driver of a job for which an image was reopened read-write. If the job leaves the graph unchanged, the
/// image becomes read-only again, so that other processes can read it.
final class ReadWriteWork<W extends LiveWork> implements LiveWork {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.daemon");

    private final W work;
    private final Relink freeze;
    private final Relink completion;
    private @Nullable LiveJob job;

    private ReadWriteWork(W work, Relink freeze, Relink completion) {
        this.work = work;
        this.freeze = freeze;
        this.completion = completion;
    }

    W work() {
        return work;
    }

    /// Creates the driver, and makes the image read-only again if that fails.
    ///
    /// @param freeze reopens the image read-only
    /// @param completion runs after the job has changed the graph
    static <W extends LiveWork> ReadWriteWork<W> of(Relink freeze, Relink completion, IoCall<W, BlockException> maker)
            throws BlockException {
        try {
            return new ReadWriteWork<>(maker.run(), freeze, completion);
        } catch (BlockException e) {
            runQuietly(freeze);
            throw e;
        }
    }

    private static void runQuietly(Relink freeze) {
        try {
            freeze.run();
        } catch (BlockException e) {
            LOG.warn("cannot make an image read-only again after a job: {}", e.getMessage());
        }
    }

    @Override
    public void run(LiveJob running) throws BlockException {
        job = running;
        work.run(running);
    }

    @Override
    public void setWriteBlocking(boolean wanted) throws BlockException {
        work.setWriteBlocking(wanted);
    }

    @Override
    public void stopWaiting() {
        work.stopWaiting();
    }

    @Override
    public void catchUp(CopyControl control) throws BlockException {
        work.catchUp(control);
    }

    @Override
    public void commit() throws BlockException {
        work.commit();
        if (job != null && job.keepsGraph()) {
            runQuietly(freeze);
        } else {
            completion.run();
        }
    }

    @Override
    public void abort() {
        try {
            work.abort();
        } finally {
            runQuietly(freeze);
        }
    }

    @Override
    public boolean leavesOut() {
        return work.leavesOut();
    }
}
