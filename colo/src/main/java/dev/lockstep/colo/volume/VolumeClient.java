package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// One disk of a [Volume], as one connection uses it.
final class VolumeClient implements BlockDevice {
    private final Volume volume;
    private final int disk;
    private final VolumeDisk.Description described;
    private final RangeLock writeOrder;
    private final long openedNanos = System.nanoTime();

    /// The group that this connection belongs to. It is null until the connection has written, or has been
    /// open while a group of its host owned the volume.
    private final AtomicReference<@Nullable ClientGroup> group = new AtomicReference<>();

    private volatile boolean closed;

    VolumeClient(Volume volume, int disk, VolumeDisk.Description described) {
        this.volume = volume;
        this.disk = disk;
        this.described = described;
        writeOrder = volume.writeOrder(described.name());
    }

    /// Returns the device for a new connection to the same disk.
    VolumeClient forConnection() {
        return new VolumeClient(volume, disk, described);
    }

    int disk() {
        return disk;
    }

    void joinIfOpenAt(ClientGroup owner, long nanos) {
        if (nanos - openedNanos > 0) {
            group.compareAndSet(null, owner);
        }
    }

    /// Returns the device for a write on a route.
    ///
    /// @throws BlockException with the kind `DENIED` if another host has taken the volume from this connection
    BlockDevice writer(Route route) throws BlockException {
        if (group.get() == null) {
            join(route);
        }
        ClientGroup member = Objects.requireNonNull(group.get());
        try {
            return member.writer(route, disk);
        } catch (BlockException e) {
            if (e.kind() == Kind.DENIED) {
                member.reportRevoked(description());
            }
            throw e;
        }
    }

    /// Joins the host's group after the primary has confirmed that it is the owner. A group that has lost
    /// ownership unnoticed is replaced at the next attempt.
    private void join(Route route) throws BlockException {
        ClientGroup candidate = volume.join();
        try {
            candidate.acquireFor(route, group);
        } catch (BlockException e) {
            throw e.kind() == Kind.DENIED ? new BlockException(Kind.GONE, e.getMessage(), e) : e;
        }
    }

    /// Forgets a write channel that has failed.
    void dropWriter(BlockDevice failed) {
        Objects.requireNonNull(group.get()).dropWriter(failed);
    }

    boolean isClosed() {
        return closed;
    }

    @Override
    public String description() {
        return "volume " + described.name();
    }

    @Override
    public long size() {
        return described.sizeBytes();
    }

    @Override
    public Capabilities capabilities() {
        // A discard zeroes, so that both copies stay equal.
        return new Capabilities(
                false, Support.NATIVE, Support.NATIVE, Support.NATIVE, 1, false, described.preferredBlockBytes(), true);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        volume.execute(this, false, device -> device.read(offset, target.duplicate()));
        target.position(target.limit());
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        Route route = volume.localRoute();
        return route != null && !closed && route.reader(disk).readNow(offset, target);
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        List<Extent> extents = new ArrayList<>();
        volume.execute(this, false, device -> extents.addAll(device.extents(offset, length)));
        return extents;
    }

    @Override
    public void flush() throws BlockException {
        volume.execute(this, false, BlockDevice::flush);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        change(offset, source.remaining(), device -> device.write(offset, source.duplicate(), flags));
        source.position(source.limit());
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        Route route = volume.localRoute();
        ClientGroup member = group.get();
        BlockDevice device = route == null || member == null || closed ? null : member.openWriter(route, disk);
        if (device == null) {
            return false;
        }
        try (RangeLock.Hold hold = writeOrder.tryExclusive(offset, source.remaining())) {
            return hold != null && device.writeNow(offset, source);
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change(offset, length, device -> device.zero(offset, length, flags));
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        change(offset, length, device -> device.discard(offset, length));
    }

    /// Holds the range until the write has completed, on however many routes, so that no later write overtakes it.
    private void change(long offset, long length, Volume.Request request) throws BlockException {
        try (var _ = writeOrder.exclusive(offset, length)) {
            volume.execute(this, true, request);
        }
    }

    @Override
    public void close() {
        closed = true;
        volume.disconnected(this);
    }
}
