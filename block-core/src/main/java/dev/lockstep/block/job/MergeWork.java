package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.CopiedData;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.StalledEdges;
import java.io.UncheckedIOException;
import java.util.Map;

/// The driver of an intermediate commit, which copies images in the middle of a chain into their base while the
/// guest writes to the top image. The guest sees no change, since the copied images still cover the base.
public final class MergeWork implements LiveWork {
    private final LiveOptions options;
    private final Gate reading;
    private final Gate writing;
    private final Relink relink;
    private final JobFilter inserted;

    /// Inserts the job's filter; nothing is written yet.
    ///
    /// @param top the highest image to commit, which must have no writer
    /// @param base the writable image that receives the data
    /// @param relink makes the base the backing image of the overlay above `top`
    public MergeWork(LiveOptions options, Node top, Node base, Relink relink) throws BlockException {
        this.options = options;
        this.relink = relink;
        StalledEdges.requireNone(options.graph(), base);
        inserted = JobFilter.make(
                        options.graph(),
                        top,
                        options.filterName(),
                        "commit_top",
                        Map.of(),
                        edge -> new FilterDevice(edge) {})
                .inserted(options.drainTimeout());
        reading = inserted.connect(top, options, Access.shared(true));
        writing = inserted.connect(base, options, Access.committing());
    }

    @Override
    public void run(LiveJob job) throws BlockException {
        CopyOptions copying = options.copying(CommitJob.OPTIONS);
        CopiedData copied = new CopiedData(writing);
        CopyControl control = job.control(new WriteBehind(options.graph(), writing), copied);
        job.run(CommitJob.copy(reading, options.layers(), writing, copying, control), reading.size());
        // A larger overlay read zeroes beyond the end of the top image, and must continue to.
        long seen = Math.min(writing.size(), longestAbove());
        if (seen > reading.size()) {
            writing.zero(reading.size(), seen - reading.size(), WriteFlag.UNMAP);
        }
        copied.makeDurable();
    }

    private long longestAbove() {
        return options.graph().nodes().stream()
                .filter(node -> node.children().containsKey("backing")
                        && options.graph().isAbove(node, inserted.node()))
                .mapToLong(node -> node.device().size())
                .max()
                .orElse(0);
    }

    /// Finds a base that has begun to hang while the job can still be cancelled, and the guest is not suspended.
    @Override
    public void catchUp(CopyControl control) throws BlockException {
        writing.flush();
    }

    @Override
    public void commit() throws BlockException {
        inserted.remove(options.drainTimeout());
        relink.run();
    }

    @Override
    public void abort() {
        try {
            inserted.remove(options.drainTimeout());
        } catch (BlockException e) {
            throw new UncheckedIOException(e);
        }
    }
}
