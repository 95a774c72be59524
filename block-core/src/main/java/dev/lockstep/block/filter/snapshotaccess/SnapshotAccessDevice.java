package dev.lockstep.block.filter.snapshotaccess;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;

/// Reads the point-in-time view of a copy-before-write filter, and passes discards to it.
final class SnapshotAccessDevice extends FilterDevice {
    private final SnapshotSource source;
    private final boolean discards;

    SnapshotAccessDevice(Gate filter, SnapshotSource source, boolean discards) {
        super(filter);
        this.discards = discards;
        this.source = source;
    }

    @Override
    public String description() {
        return "snapshot of " + child.description();
    }

    @Override
    public Capabilities capabilities() {
        return discards ? Capabilities.FULL : super.capabilities().asReadOnly();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        int length = target.remaining();
        source.snapshot().read(offset, target);
        requireKept(offset, length);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        int length = target.remaining();
        boolean done = source.snapshot().readNow(offset, target);
        requireKept(offset, length);
        return done;
    }

    private void requireKept(long offset, long length) throws BlockException {
        Gate _ = source.snapshot();
        if (source.isDiscarded(offset, length)) {
            throw BlockException.at(Kind.DENIED, this, "read", offset, length, "a part of the range was discarded");
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        source.discardKept(offset, length);
    }

    @Override
    public void write(long offset, ByteBuffer bytes, Set<WriteFlag> flags) throws BlockException {
        throw unchangeable();
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        throw unchangeable();
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer bytes) {
        return false;
    }

    private BlockException unchangeable() {
        return new BlockException(Kind.READ_ONLY, description() + " can only be read and discarded");
    }

    /// Discarded ranges are reported as data, so that a reader gets the error instead of assuming zeroes.
    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        List<Extent> found = source.snapshot().extents(offset, length);
        // A snapshot that has broken meanwhile may have reported the guest's later holes.
        Gate _ = source.snapshot();
        return found.stream()
                .map(extent -> source.isDiscarded(extent.offset(), extent.length())
                        ? Extent.of(extent.offset(), extent.length(), Extent.Kind.DATA)
                        : extent)
                .toList();
    }

    /// There are no writes to flush.
    @Override
    public void flush() {}
}
