package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.filter.FilterDevice;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;

/// A [PointInTimeView] of a snapshot, whose reads of segments run on platform threads.
final class SnapshotView extends FilterDevice {
    private final SnapshotJournal journal;
    private final AtomicBoolean isClosed = new AtomicBoolean();

    private SnapshotView(PointInTimeView view, SnapshotJournal journal) {
        super(view);
        this.journal = journal;
    }

    static SnapshotView open(SnapshotDevice device, String id, long size) {
        SnapshotJournal journal = device.journal;
        PointInTimeView.Source source = new PointInTimeView.Source() {
            @Override
            public List<Segment> segments() throws BlockException {
                Chain chain = journal.chain();
                return chain.segments(device.find(chain, id), chain.links().size());
            }

            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                device.checkShared(offset, target.remaining());
                device.read(offset, target);
            }

            @Override
            public List<Extent> extents(long offset, long length) throws BlockException {
                return device.extents(offset, length);
            }

            @Override
            public void release() {
                journal.removeReader();
            }
        };
        journal.addReader();
        String description = "snapshot %s of %s".formatted(id, device.description());
        return new SnapshotView(new PointInTimeView(description, source, 0, size), journal);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        ByteBuffer _ = journal.reading(() -> {
            child.read(offset, target);
            return target;
        });
    }

    /// Always declines, because a read of a segment may block.
    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return false;
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return journal.reading(() -> child.extents(offset, length));
    }

    @Override
    public void close() throws BlockException {
        if (!isClosed.getAndSet(true)) {
            child.close();
        }
    }
}
