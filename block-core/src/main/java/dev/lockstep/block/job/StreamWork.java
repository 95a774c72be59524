package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.copyonread.CopyOnReadDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.CopiedData;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.Passage;
import dev.lockstep.block.overlay.BufferOverlay;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.util.Map;
import java.util.Objects;

/// The driver of a stream job, which copies data from backing images into an image that is in use.
///
/// It reads through a copy-on-read filter, so guest reads contribute, and a restarted job skips what was already
/// copied.
public final class StreamWork implements LiveWork {
    private final LiveOptions options;
    private final boolean storesZeroes;
    private final Relink relink;
    private final JobFilter inserted;
    private final CopyOnReadDevice copier;
    private final Gate reading;
    private volatile Runnable tolerateLosses = () -> {};

    /// Inserts the copy-on-read filter.
    ///
    /// @param hasBase whether a backing image remains afterwards
    /// @throws BlockException if another user of the image conflicts
    public StreamWork(LiveOptions options, Node image, boolean hasBase, Relink relink) throws BlockException {
        this.options = options;
        this.relink = relink;
        // An overlay's data file becomes a raw image, so its old contents must not remain in the holes.
        storesZeroes = hasBase || image.bare() instanceof BufferOverlay;
        int layers = hasBase ? options.layers() : storesZeroes ? LiveOptions.ALL : LiveOptions.ALLOCATED;
        CopyOnReadDevice[] made = new CopyOnReadDevice[1];
        inserted = JobFilter.make(
                        options.graph(),
                        image,
                        options.filterName(),
                        "copy-on-read",
                        Map.of(),
                        edge -> made[0] = new CopyOnReadDevice(edge, layers))
                .inserted(options.drainTimeout());
        copier = Objects.requireNonNull(made[0]);
        reading = inserted.connect(inserted.node(), options, Access.shared(true));
    }

    /// The job's filter node.
    public Node filter() {
        return inserted.node();
    }

    @Override
    public void run(LiveJob job) throws BlockException {
        long size = reading.size();
        CopiedData copied = new CopiedData(reading);
        tolerateLosses = copied.failTargetOnLoss();
        job.run(
                new DeviceCopy(
                        new Gate(new Selection(new Gate(new Fetched(reading, copier)), this::part)),
                        new Kept(reading, copier, storesZeroes),
                        size,
                        options.copying(LiveOptions.NO_ZERO_DETECTION),
                        job.control(new WriteBehind(options.graph(), reading), copied)),
                size);
        copied.makeDurable();
    }

    /// Skipped data is not lost: the backing images stay if the job fails.
    @Override
    public boolean leavesOut() {
        return true;
    }

    private Selection.Part part(Extent extent) {
        return new Selection.Part(extent.length(), copier.isCopied(extent));
    }

    /// A view of the image in which a read triggers the copy and returns no data.
    private static final class Fetched extends FilterDevice {
        private final Gate image;
        private final CopyOnReadDevice copier;

        Fetched(Gate image, CopyOnReadDevice copier) {
            super(image);
            this.image = image;
            this.copier = copier;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            try (Passage _ = new Passage(image)) {
                copier.fetch(offset, target.remaining());
            }
            target.position(target.limit());
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }
    }

    /// The sink of the copy. Data was already stored by the read. Zeroes must be stored too if a base remains,
    /// since it may have other data there.
    private record Kept(Gate image, CopyOnReadDevice copier, boolean storesZeroes) implements Sink {
        @Override
        public void write(long offset, ByteBuffer bytes) {
            bytes.position(bytes.limit());
        }

        @Override
        public void zero(long offset, long length) throws BlockException {
            if (storesZeroes) {
                try (Passage _ = new Passage(image)) {
                    copier.fetch(offset, length);
                }
            }
        }
    }

    /// Keeps the image open until it is relinked, even if its users have gone.
    @Override
    public void commit() throws BlockException {
        Gate held = options.graph()
                .connect(inserted.below(), options.user(), Access.shared(true).forJob());
        try {
            inserted.remove(options.drainTimeout());
            relink.run();
        } finally {
            options.graph().disconnect(held);
        }
        tolerateLosses.run();
    }

    @Override
    public void abort() {
        try {
            inserted.remove(options.drainTimeout());
            tolerateLosses.run();
        } catch (BlockException e) {
            throw new UncheckedIOException(e);
        }
    }
}
