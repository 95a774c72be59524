package dev.lockstep.repagent.agent;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.image.DiskAgent;
import dev.lockstep.image.ReplicatedDisk;
import dev.lockstep.repagent.Message;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Set;

/// The filter that replicates a guest's writes. A write goes to the disk and is then queued for the hub. The guest
/// waits for the network only after a failure that leaves an [OrphanedBitmap].
final class ProtectedDisk extends FilterDevice implements Resizable, ReplicatedDisk {
    private static final long SECTOR_MASK = SECTOR_BYTES - 1;

    private final Agent agent;
    private final Volume volume;
    private final SendQueue outgoing;
    private volatile boolean isBitmapWithImage;

    ProtectedDisk(Agent agent, Volume volume, SendQueue outgoing) {
        super(volume.disk);
        this.agent = agent;
        this.volume = volume;
        this.outgoing = outgoing;
    }

    /// Offers discard only as zeroing, because the replica must know what the range reads as.
    @Override
    public Capabilities capabilities() {
        Capabilities below = super.capabilities();
        return new Capabilities(
                below.readOnly(),
                below.fua(),
                below.zero(),
                below.zero() == Support.NATIVE ? Support.NATIVE : Support.NONE,
                below.alignment(),
                false,
                below.preferredBlockSize(),
                below.sharedFlush());
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        ByteBuffer data = source.duplicate();
        change(offset, source.remaining(), () -> super.write(offset, data.duplicate(), flags), data);
        source.position(source.limit());
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change(offset, length, () -> super.zero(offset, length, flags), Message.NOTHING);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.UNMAP);
    }

    @Override
    public void flush() throws BlockException {
        volume.flush(outgoing);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        checkUsable();
        super.read(offset, target);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return !volume.returning && super.readNow(offset, target);
    }

    @Override
    public void compareAll() throws BlockException {
        volume.compareAll(outgoing);
    }

    @Override
    public void keepBitmapWithImage() {
        isBitmapWithImage = true;
    }

    @Override
    public void switchImage(Path image, IoAction<BlockException> commit) throws BlockException {
        boolean hasMoved = !image.equals(volume.image);
        if (hasMoved && isBitmapWithImage) {
            new BitmapMove(volume, DiskAgent.defaultBitmap(volume.name, image)).run(commit);
        } else {
            commit.run();
        }
        if (hasMoved) {
            agent.followImage(volume, image);
        }
        volume.history.storeIdentity();
    }

    @Override
    public long remeasure() {
        return volume.disk.remeasure();
    }

    /// Grows the disk. The agent then reconnects, and the hub grows the replica.
    @Override
    public void resize(long bytes) throws BlockException {
        checkUsable();
        if (bytes < size() || bytes % SECTOR_BYTES != 0) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot resize volume '%s' from %d to %d bytes: a protected disk can only grow, to a multiple of 512 bytes"
                            .formatted(volume.name, size(), bytes));
        }
        volume.disk.resize(bytes);
    }

    /// Grows the disk for an image format above this filter.
    @Override
    public void grow(long bytes) throws BlockException {
        checkUsable();
        volume.disk.grow(Math.ceilDiv(bytes, SECTOR_BYTES) * SECTOR_BYTES);
    }

    private void checkUsable() throws BlockException {
        if (volume.returning) {
            throw new BlockException(
                    Kind.DENIED,
                    ("%s: the machine is running on the hub, and a failback is updating this disk. The disk can be"
                                    + " used when the failback has completed")
                            .formatted(description()));
        }
    }

    private void checkWritable() throws BlockException {
        checkUsable();
        String fenced = agent.fence().reason();
        if (fenced != null) {
            throw new BlockException(
                    Kind.DENIED, "%s: the write was rejected because %s".formatted(description(), fenced));
        }
    }

    /// Makes a change. If the drive is full, the before-images of a resync are deleted and the change is repeated.
    private void change(long offset, long length, IoAction<BlockException> blocking, ByteBuffer data)
            throws BlockException {
        RoundSnapshot snapshot = volume.snapshot;
        try {
            changeOnce(offset, length, blocking, data);
        } catch (BlockException e) {
            if (e.kind() != Kind.NO_SPACE || snapshot == null || !snapshot.releaseSpace()) {
                throw e;
            }
            changeOnce(offset, length, blocking, data);
        }
    }

    private void changeOnce(long offset, long length, IoAction<BlockException> blocking, ByteBuffer data)
            throws BlockException {
        while (!tryChange(offset, length, blocking, data)) {
            volume.awaitTracked();
        }
    }

    /// Makes a change and returns true, unless the volume cannot track it.
    private boolean tryChange(long offset, long length, IoAction<BlockException> blocking, ByteBuffer data)
            throws BlockException {
        try (Hold _ = volume.ranges.exclusive(offset, length)) {
            checkWritable();
            volume.blankScan.cancel();
            if (offset < volume.size) {
                volume.log.mark(offset, Math.min(length, volume.size - offset));
                if (!volume.isTracked()) {
                    return false;
                }
            }
            if (offset + length > volume.size) {
                changeNewPart(offset, blocking);
                return true;
            }
            RoundSnapshot snapshot = volume.snapshot;
            if (snapshot != null) {
                snapshot.preserve(offset, length);
            }
            boolean _ = report(
                    offset,
                    length,
                    () -> {
                        blocking.run();
                        return true;
                    },
                    data);
            return true;
        }
    }

    /// Makes a change that ends in a part of a grown disk that the volume does not cover yet. That part
    /// will be marked as a whole, so only the start of the change is tracked.
    private void changeNewPart(long offset, IoAction<BlockException> blocking) throws BlockException {
        if (offset < volume.size) {
            outgoing.markStale(volume, offset, volume.size - offset);
        }
        blocking.run();
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        try (Hold hold = volume.ranges.tryExclusive(offset, length)) {
            RoundSnapshot snapshot = volume.snapshot;
            return hold != null
                    && ((offset | length) & SECTOR_MASK) == 0
                    && offset + length <= volume.size
                    && !volume.returning
                    && agent.fence().reason() == null
                    && volume.log.markNow(offset, length)
                    && volume.isTracked()
                    && (snapshot == null || snapshot.isPreserved(offset, length))
                    && report(offset, length, () -> super.writeNow(offset, source), source.duplicate());
        }
    }

    /// A change of the disk that returns whether it was made.
    private interface Change {
        boolean run() throws BlockException;
    }

    /// Makes a change and queues it. The caller holds the range.
    private boolean report(long offset, long length, Change change, ByteBuffer data) throws BlockException {
        boolean known = false;
        try {
            boolean done = change.run();
            if (done) {
                enqueue(offset, length, data);
                volume.declined.remove(offset, length);
            } else {
                volume.declined.add(offset, length);
            }
            known = true;
            return done;
        } catch (BlockException e) {
            // An unsupported request has changed nothing.
            known = e.kind() == Kind.UNSUPPORTED;
            throw e;
        } finally {
            if (!known) {
                outgoing.failed(volume, offset, length, HubSession.EIO);
            }
        }
    }

    /// Queues a change. The protocol carries whole sectors, so partly changed ones are read back.
    private void enqueue(long offset, long length, ByteBuffer data) {
        if (((offset | length) & SECTOR_MASK) == 0) {
            outgoing.wrote(volume, offset, length, data);
            return;
        }
        long first = (offset + SECTOR_MASK) & ~SECTOR_MASK;
        long last = Math.max(first, (offset + length) & ~SECTOR_MASK);
        if (offset < first) {
            sendSector(first - SECTOR_BYTES);
        }
        if (first < last) {
            outgoing.wrote(
                    volume,
                    first,
                    last - first,
                    data.hasRemaining()
                            ? data.slice(data.position() + (int) (first - offset), (int) (last - first))
                            : data);
        }
        if (last < offset + length) {
            sendSector(last);
        }
    }

    private void sendSector(long offset) {
        ByteBuffer sector = ByteBuffer.allocate(SECTOR_BYTES);
        try {
            child.read(offset, sector);
            outgoing.wrote(volume, offset, SECTOR_BYTES, sector.flip());
        } catch (BlockException _) {
            // The guest's write has succeeded. The hub will request the sector.
            outgoing.markStale(volume, offset, SECTOR_BYTES);
        }
    }

    /// Ends the protection, after giving the hub time to acknowledge the last writes.
    @Override
    public void close() throws BlockException {
        agent.release(volume);
    }
}
