package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.nbd.client.UnflushedWrites;
import dev.lockstep.nbd.client.UnflushedWrites.Write;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// One disk of a [Volume], as one connection uses it.
final class VolumeClient implements BlockDevice {
    private final Volume volume;
    private final int disk;
    private final VolumeDisk.Description described;
    private final RangeLock writeOrder;
    private final UnflushedWrites unflushed;
    private final CommitPattern commits;
    private final long openedNanos = System.nanoTime();

    /// The number of the first route that this connection could use.
    private final long firstRoute;

    /// The group that this connection belongs to. It is null until the connection has written, or has been
    /// open while a group of its host owned the volume.
    private final AtomicReference<@Nullable ClientGroup> group = new AtomicReference<>();

    private final WriterProcesses.Origin origin;

    /// The process of this connection, if it is known. Set by the first write, before `isIdentified`.
    private volatile Optional<WriterProcesses.Client> process = Optional.empty();

    private volatile boolean isIdentified;

    /// Whether a write has been admitted, so that the process is bound to its group if it needs to be.
    private volatile boolean hasWritten;

    /// Whether a request has completed.
    private volatile boolean usedDisk;

    private volatile boolean closed;

    /// Whether the client had hung up when a wait of the volume ended; see [#noteWait].
    private volatile boolean isAbandoned;

    /// If false, a request without a route fails with the kind `GONE`.
    volatile boolean waitsForRoute = true;

    VolumeClient(Volume volume, int disk, VolumeDisk.Description described, WriterProcesses.Origin origin) {
        this.origin = origin;
        this.volume = volume;
        this.disk = disk;
        this.described = described;
        SharedDisk shared = volume.sharedDisk(described.name());
        writeOrder = shared.writeOrder();
        unflushed = shared.unflushed();
        commits = new CommitPattern(shared.furtherWrites());
        firstRoute = volume.routeNumber();
    }

    /// Returns the device for a new connection to the same disk.
    VolumeClient forConnection(WriterProcesses.Origin from) {
        return new VolumeClient(volume, disk, described, from);
    }

    int disk() {
        return disk;
    }

    UnflushedWrites unflushed() {
        return unflushed;
    }

    /// Fails if unflushed writes of this host were lost while this connection was open. The connection is not
    /// closed, because a client that reconnects automatically would not notice the loss.
    void requireNoLoss() throws BlockException {
        if (hasLostWrites()) {
            throw new BlockException(Kind.IO, "%s: %s".formatted(description(), Volume.WRITES_LOST));
        }
    }

    private boolean hasLostWrites() {
        return unflushed.areLostSince(firstRoute) || volume.hasLostWrites();
    }

    /// Joins a group if this connection was open while that owned the volume, so that a connection which has not
    /// written yet cannot take the volume back later.
    void joinIfOpenAt(ClientGroup owner, long nanos) {
        if (nanos - openedNanos > 0) {
            group.compareAndSet(null, owner);
        }
    }

    /// Rejects all further writes if the client has hung up, because another client may have written while the volume
    /// held them. Without such a wait they complete, as NBD requires of the requests before a disconnect.
    void noteWait() {
        if (origin.hasHungUp().getAsBoolean()) {
            isAbandoned = true;
        }
    }

    /// Returns the device for a write on a route.
    ///
    /// @throws BlockException with the kind `DENIED` if another host has taken the volume from this connection, or
    ///     the client has abandoned the write
    BlockDevice writer(Route route) throws BlockException {
        if (isAbandoned) {
            throw new BlockException(
                    Kind.DENIED,
                    "%s: dropped a held write, because its client has disconnected".formatted(description()));
        }
        if (!isIdentified) {
            identify();
        }
        while (group.get() == null) {
            join(route);
        }
        ClientGroup member = Objects.requireNonNull(group.get());
        try {
            BlockDevice device = member.writer(route, disk);
            if (!hasWritten) {
                process.ifPresent(it -> volume.writers.beginWriting(it, member));
                hasWritten = true;
            }
            return device;
        } catch (BlockException e) {
            if (e.kind() == Kind.DENIED) {
                member.reportRevoked(description());
            }
            throw e;
        }
    }

    /// Returns a process that has reconnected to its group. A supervisor fences its clients itself, and one of its
    /// processes may use the volume many times.
    private void identify() throws BlockException {
        process = volume.supervision.isActive() ? Optional.empty() : WriterProcesses.Client.of(origin);
        Optional<ClientGroup> bound = process.flatMap(volume.writers::groupOf);
        if (isMount() && bound.isEmpty() && volume.hasWriter(disk)) {
            // The fence cannot separate the clients of one host.
            throw new BlockException(Kind.DENIED, "another client of this host is writing to the volume");
        }
        bound.ifPresent(group::set);
        isIdentified = true;
    }

    /// Whether this connection has written, and is not known to be deposed.
    boolean isWriter() {
        ClientGroup member = group.get();
        return hasWritten && member != null && !member.isRevoked();
    }

    /// Whether even reads and flushes need ownership, because a file system must not see the writes of another host.
    private boolean isMount() {
        return origin.mount() != null;
    }

    boolean belongsTo(WriterProcesses.Client other) {
        return process.equals(Optional.of(other));
    }

    /// Joins the host's group after the primary has confirmed that it is the owner. A group that has lost
    /// ownership unnoticed is replaced at the next attempt. Unless the client has been killed, that follows without
    /// a pause, which would drop the writes before an `NBD_CMD_DISC`.
    private void join(Route route) throws BlockException {
        MountName mount = origin.mount();
        boolean deposes = mount == null || mount.force();
        ClientGroup candidate = volume.join();
        long begin = System.nanoTime();
        try {
            candidate.acquireFor(route, group, deposes);
            if (candidate.isOwner()) {
                volume.addMembers(candidate, begin);
            }
        } catch (BlockException e) {
            if (e.kind() != Kind.DENIED || !deposes) {
                throw e;
            } else if (candidate.term() == 0 || isKilled()) {
                throw new BlockException(Kind.GONE, e.getMessage(), e);
            }
        }
    }

    private boolean isKilled() {
        return origin.hasHungUp().getAsBoolean() && !origin.hasClosedCleanly().getAsBoolean();
    }

    /// Forgets a write channel that has failed.
    void dropWriter(BlockDevice failed) {
        Objects.requireNonNull(group.get()).dropWriter(failed);
    }

    void noteUse() {
        if (!usedDisk) {
            usedDisk = true;
        }
    }

    boolean hasUsedDisk() {
        return usedDisk;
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
        volume.throttle().await(false, target.remaining());
        execute(isMount(), (device, _) -> {
            device.read(offset, target.duplicate());
            return true;
        });
        target.position(target.limit());
    }

    /// Returns the binding on which a request may be tried without blocking, or null. The first request blocks.
    private Volume.@Nullable Binding inlineBinding() {
        Volume.Binding local = volume.localBinding();
        return mayRunInline() ? local : null;
    }

    private boolean mayRunInline() {
        return !closed && !isAbandoned && usedDisk && !unflushed.needsVerification() && !hasLostWrites();
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        Volume.Binding local = inlineBinding();
        int length = target.remaining();
        if (local == null
                || !volume.throttle().admitsNow(false)
                || !local.route().reader(disk).readNow(offset, target)) {
            return false;
        }
        volume.throttle().charge(false, length);
        return true;
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        List<Extent> extents = new ArrayList<>();
        volume.execute(this, isMount(), (device, _) -> {
            extents.addAll(device.extents(offset, length));
            return true;
        });
        return extents;
    }

    @Override
    public void flush() throws BlockException {
        execute(isMount(), (device, route) -> {
            long covered = unflushed.beginFlush();
            // A flush also covers the writes of the host's other connections.
            if (!commits.beginFlush(route) || !unflushed.isEmpty()) {
                device.flush();
                commits.flushed(route);
            }
            return unflushed.completeFlush(covered, route);
        });
    }

    /// Flushes the writes of the host's earlier connections, if there are any, and fails if that reveals their loss.
    void flushEarlierWrites() throws BlockException {
        boolean wasReported = unflushed.areLostSince(firstRoute - 1);
        if (!unflushed.isEmpty()) {
            flush();
        }
        if (!wasReported && unflushed.areLostSince(firstRoute - 1)) {
            throw new BlockException(Kind.IO, "%s: %s".formatted(description(), Volume.WRITES_LOST));
        }
    }

    @Override
    public boolean flushNow() {
        long route = volume.routeNumber();
        // A loss empties the unflushed writes, so it is checked after them.
        return unflushed.isEmpty() && mayRunInline() && commits.tryFlush(route);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        boolean isCommit = !flags.contains(WriteFlag.FUA) && commits.beginWrite();
        Set<WriteFlag> sent = isCommit ? WriteFlag.DURABLE : flags;
        long route = volume.routeNumber();
        change(
                new Write(offset, source.remaining(), source, sent.contains(WriteFlag.FUA)),
                device -> device.write(offset, source.duplicate(), sent));
        if (isCommit) {
            commits.madeDurable(route);
        }
        source.position(source.limit());
    }

    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        Volume.Binding local = inlineBinding();
        ClientGroup member = hasWritten ? group.get() : null;
        BlockDevice device = local == null || member == null ? null : member.openWriter(local.route(), disk);
        if (local == null || device == null) {
            return null;
        }
        boolean isOrdinary = !commits.expectsFlush() && volume.throttle().admitsNow(true);
        RangeLock.Hold hold = isOrdinary ? writeOrder.tryExclusive(offset, source.remaining()) : null;
        return hold == null ? null : hold.keepFor(() -> startOn(local, device, record, offset, source));
    }

    private @Nullable Pending startOn(
            Volume.Binding local, BlockDevice device, WriteRecord record, long offset, ByteBuffer source) {
        Pending started = device.startWriteNow(record, offset, source);
        if (started == null) {
            return null;
        }
        boolean _ = commits.beginWrite();
        volume.throttle().charge(true, source.remaining());
        Write write = new Write(offset, source.remaining(), source, false);
        int[] checksums = unflushed.begin(write);
        Volume.Request again = request(write, it -> it.write(offset, source.duplicate(), WriteFlag.NONE));
        return () -> {
            try {
                if (volume.await(this, local, device, started)
                        && unflushed.complete(write, checksums, local.number())) {
                    return;
                }
                volume.execute(this, true, again);
            } catch (BlockException e) {
                repeat(true, again, e);
            }
        };
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        boolean _ = !flags.contains(WriteFlag.FUA) && commits.beginWrite();
        change(
                new Write(offset, length, null, flags.contains(WriteFlag.FUA)),
                device -> device.zero(offset, length, flags));
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        boolean _ = commits.beginWrite();
        change(new Write(offset, length, null, false), device -> device.discard(offset, length));
    }

    private void execute(boolean write, Volume.Request request) throws BlockException {
        try {
            volume.execute(this, write, request);
        } catch (BlockException e) {
            repeat(write, request, e);
        }
    }

    /// Repeats a failed request for as long as the volume's [FailureHold] applies to it.
    private void repeat(boolean write, Volume.Request request, BlockException first) throws BlockException {
        commits.reset();
        FailureHold hold = volume.failureHold;
        BlockException last = first;
        try {
            while (!hasLostWrites()
                    && hold.hold(request, last.kind())
                    && volume.awaitRetry(this, FailureHold.RETRY_INTERVAL)) {
                try {
                    volume.execute(this, write, request);
                    return;
                } catch (BlockException e) {
                    last = e;
                }
            }
            throw last;
        } finally {
            hold.release(request);
        }
    }

    private interface Sender {
        void send(BlockDevice device) throws BlockException;
    }

    /// Holds the range until the write has completed, on however many routes, so that no later write overtakes it.
    private void change(Write write, Sender sender) throws BlockException {
        try (var _ = writeOrder.exclusive(write.offset(), write.length())) {
            // Zeroes and discards transfer no data. A guest trims gigabytes in one request.
            volume.throttle().await(true, write.data() == null ? 0 : write.length());
            // A client on another host outlives a crash of the primary, so its writes must stay verifiable.
            boolean isForwarded = volume.localBinding() == null;
            if (isForwarded && !unflushed.hasRoomFor(write)) {
                flushWrites();
            }
            execute(true, request(write, sender));
            if (isForwarded && unflushed.hasUnverifiableWrites()) {
                flushWrites();
            }
        }
    }

    private Volume.Request request(Write write, Sender sender) {
        return (device, route) -> {
            int[] checksums = unflushed.begin(write);
            sender.send(device);
            return unflushed.complete(write, checksums, route);
        };
    }

    /// Flushes the unflushed writes, if there are any. The client has not asked, so its [CommitPattern] is unchanged.
    private void flushWrites() throws BlockException {
        execute(false, (device, route) -> {
            long covered = unflushed.beginFlush();
            if (!unflushed.isEmpty()) {
                device.flush();
            }
            return unflushed.completeFlush(covered, route);
        });
    }

    @Override
    public void close() {
        closed = true;
        volume.disconnected(this);
        ClientGroup member = group.get();
        if (process.isEmpty() || member == null) {
            return;
        }
        if (!origin.hasClosedCleanly().getAsBoolean()) {
            volume.writers.connectionBroke(process.get(), member);
        } else if (!volume.isUsedBy(process.get())) {
            volume.writers.release(process.get());
        }
    }
}
