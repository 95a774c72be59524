package dev.lockstep.nbd.client;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.ExportClient;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.graph.Startable;
import dev.lockstep.block.open.ImagePin;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// The export of an NBD server as a block device.
///
/// In addition to the blocking calls, [#startWrite] and similar methods let the caller do other work while a
/// request is in flight. An interrupt does not end a call and stays pending. An interrupt during a socket write
/// closes the connection, so do not interrupt threads that are sending.
///
/// **Connection loss.** Without [Timeouts#reconnectDelay], the first lost connection fails the device permanently.
/// With it, a lost connection is replaced whenever the server becomes reachable again. Meanwhile requests use the
/// other connections or wait. When no connection has worked for the delay, requests fail immediately until one
/// does. A request that was in flight is sent again by the thread that awaits it, if that is safe; see `Replay`.
/// The device fails permanently if the export returns smaller or with fewer capabilities, if it has lost writes
/// that were acknowledged but not flushed, or if the server violates the protocol. If the export returns larger, the
/// device keeps its old size.
public final class RemoteDevice
        implements Startable, Abortable, ExportClient, ImageSite.Provider, ImagePin.Target, Resizable.Export {
    /// The longest zero, discard or status request with a compact header, whose length ends before
    /// 4 GiB.
    private static final long COMPACT_RANGE_MAX = 1 << 30;

    private final RemoteOptions options;
    private final Connections connections;
    private final RemoteExport export;
    private final AtomicInteger strictUsers = new AtomicInteger();

    /// Every server accepts a zero, discard or status request of this length.
    private static final long RANGE_BYTES_MIN = 1 << 20;

    /// The longest zero, discard or status request. Some servers have a limit that they do not advertise, so this
    /// shrinks when a longer request is rejected.
    private volatile long rangeMax;

    /// Null unless the device is a node of a graph.
    private volatile @Nullable FlushTracker flushes;

    /// Combines the flushes that [WriteVerifier] needs.
    private final Flusher ownFlushes = Flusher.retrying(() -> {
        start(NbdProtocol.CMD_FLUSH, 0, 0, 0, null).await();
        return null;
    });

    private RemoteDevice(RemoteOptions options, Connections connections) {
        this.options = options;
        this.connections = connections;
        this.export = connections.export();
        this.rangeMax =
                export.headers() == HeaderStyle.EXTENDED ? Long.highestOneBit(Long.MAX_VALUE) : COMPACT_RANGE_MAX;
    }

    /// Connects.
    ///
    /// @param onLoss called once, on any thread, when the device fails permanently, but not for [#abort] or
    ///     [#close]. It must not block.
    /// @throws BlockException if the server cannot be reached in time, or rejects the export
    public static RemoteDevice open(RemoteOptions options, Consumer<BlockException> onLoss) throws BlockException {
        return new RemoteDevice(options, new Connections(options, false, onLoss));
    }

    /// Connects to an export that is only read, and keeps reconnecting until it returns with the same size and samples.
    static RemoteDevice openToRead(RemoteOptions options) throws BlockException {
        return new RemoteDevice(options, new Connections(options, true, _ -> {}));
    }

    /// Connects without a failure listener.
    public static RemoteDevice open(RemoteOptions options) throws BlockException {
        return open(options, _ -> {});
    }

    /// Lets the device's node close without its server if all writes are flushed. Called before the first request.
    RemoteDevice asNode() {
        flushes = new FlushTracker(connections::notePossibleLoss);
        return this;
    }

    @Override
    public String description() {
        return options.uri().format();
    }

    @Override
    public long size() {
        return export.size();
    }

    /// A flush covers all users of this device, because there is one connection or the server advertises
    /// multi-conn.
    @Override
    public Capabilities capabilities() {
        return new Capabilities(
                export.has(NbdProtocol.FLAG_READ_ONLY),
                support(NbdProtocol.FLAG_SEND_FUA),
                support(NbdProtocol.FLAG_SEND_WRITE_ZEROES),
                support(NbdProtocol.FLAG_SEND_TRIM),
                export.minimumBlock(),
                false,
                export.preferredBlock(),
                true);
    }

    private Support support(int flag) {
        return export.has(flag) ? Support.NATIVE : Support.NONE;
    }

    /// Returns the export as the server described it.
    public RemoteExport export() {
        return export;
    }

    /// Whether the connections are encrypted.
    public boolean isEncrypted() {
        return connections.pick().isEncrypted();
    }

    /// How many connections there are.
    public int connections() {
        return connections.count();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        startRead(offset, target).await();
        target.position(target.limit());
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        startWrite(offset, source, flags).await();
        source.position(source.limit());
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.FAST) && !export.has(NbdProtocol.FLAG_SEND_FAST_ZERO)) {
            throw BlockException.at(Kind.UNSUPPORTED, this, "zero", offset, length, "it may be slow");
        }
        int commandFlags = zeroFlags(flags);
        for (long done = 0; done < length; ) {
            int stepFlags = commandFlags;
            long at = offset + done;
            done += sendLargestAccepted(
                    length - done, step -> start(NbdProtocol.CMD_WRITE_ZEROES, stepFlags, at, step, null));
            // A rejected fast zero must change nothing, so only the first step may be rejected.
            commandFlags &= ~NbdProtocol.CMD_FLAG_FAST_ZERO;
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        for (long done = 0; done < length; ) {
            long at = offset + done;
            done += sendLargestAccepted(length - done, step -> start(NbdProtocol.CMD_TRIM, 0, at, step, null));
        }
    }

    /// A request for a range whose length is chosen later.
    private interface Ranged {
        Pending start(long length);
    }

    /// Sends a request for as much of a range as the server accepts at once.
    ///
    /// @return the length that was accepted
    private long sendLargestAccepted(long length, Ranged request) throws BlockException {
        long most = Math.min(rangeMax, length);
        long step = most;
        while (true) {
            try {
                request.start(step).await();
                if (step < most) {
                    rangeMax = step;
                }
                return step;
            } catch (BlockException e) {
                if (e.kind() != Kind.INVALID || step <= RANGE_BYTES_MIN) {
                    throw e;
                }
                step = Long.highestOneBit(step - 1);
            }
        }
    }

    @Override
    public void flush() throws BlockException {
        startFlush().await();
    }

    /// With a context other than `base:allocation`, an extent with the lowest flag bit is reported as unallocated
    /// data. QEMU reports the dirty ranges of a bitmap in this way.
    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        String context = options.allocation();
        boolean usual = context.equals(NbdProtocol.META_BASE_ALLOCATION);
        List<Extent> extents = new ArrayList<>();
        if (usual && export.contextId(context) == null) {
            extents.add(Extent.of(offset, length, Extent.Kind.DATA));
            return extents;
        }
        for (StatusExtent reported : status(context, offset, length)) {
            Extent.Kind kind = kind(reported.flags());
            boolean unallocated =
                    !usual && kind == Extent.Kind.DATA && (reported.flags() & NbdProtocol.STATE_HOLE) != 0;
            int depth = unallocated ? 0 : 1;
            Extent last = extents.isEmpty() ? null : extents.getLast();
            if (last != null && last.kind() == kind && last.depth() == depth) {
                extents.removeLast();
                long both = last.length() + reported.length();
                extents.add(new Extent(last.offset(), both, kind, depth));
            } else {
                extents.add(new Extent(reported.offset(), reported.length(), kind, depth));
            }
        }
        return extents;
    }

    /// Only a range that reads as zeroes is a hole; the contents of any other are unknown.
    private static Extent.Kind kind(long flags) {
        if ((flags & NbdProtocol.STATE_ZERO) == 0) {
            return Extent.Kind.DATA;
        }
        return (flags & NbdProtocol.STATE_HOLE) != 0 ? Extent.Kind.HOLE : Extent.Kind.ZERO;
    }

    /// Queries a metadata context for a range. The result begins at `offset` and may end before the range does.
    ///
    /// @param context `base:allocation` or one of [RemoteOptions#contexts]
    /// @throws BlockException if the context was not negotiated, or the request fails
    public List<StatusExtent> status(String context, long offset, long length) throws BlockException {
        connections.pick().checkContext(context);
        AtomicReference<Replay> answered = new AtomicReference<>();
        sendLargestAccepted(length, step -> {
            Replay replay = new Replay(connections, connection -> connection.startStatus(context, offset, step));
            answered.set(replay);
            return replay;
        });
        return answered.get().request().statusesOf(context);
    }

    /// Sends a [#read]; the target's position does not move.
    @Override
    public Pending startRead(long offset, ByteBuffer target) {
        return startTransfer(NbdProtocol.CMD_READ, 0, offset, target);
    }

    /// Sends a [#write]; the source's position does not move, so that it can be written elsewhere
    /// meanwhile.
    @Override
    public Pending startWrite(long offset, ByteBuffer source, Set<WriteFlag> flags) {
        return startTransfer(NbdProtocol.CMD_WRITE, fuaFlag(flags), offset, source);
    }

    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        if (source.remaining() > export.payloadMax()) {
            return null;
        }
        int length = source.remaining();
        ByteBuffer bytes = source.duplicate();
        // Any later attempt is made by the thread that awaits the write.
        AtomicBoolean isStarting = new AtomicBoolean(true);
        Pending started = start(
                NbdProtocol.CMD_WRITE,
                0,
                offset,
                length,
                bytes,
                connection -> isStarting.getAndSet(false)
                        ? connection.startWriteNow(record, offset, bytes)
                        : connection.startRequest(NbdProtocol.CMD_WRITE, 0, offset, length, bytes));
        if (isStarting.getAndSet(false)) {
            // The verifier needs a flush first.
            record.block();
        }
        return started;
    }

    /// Sends a [#zero] of at most 1 GiB without [WriteFlag#FAST].
    @Override
    public Pending startZero(long offset, long length, Set<WriteFlag> flags) {
        if (length > rangeMax) {
            return () -> zero(offset, length, flags);
        }
        int commandFlags = zeroFlags(flags) & ~NbdProtocol.CMD_FLAG_FAST_ZERO;
        Pending whole = start(NbdProtocol.CMD_WRITE_ZEROES, commandFlags, offset, length, null);
        return length <= RANGE_BYTES_MIN ? whole : () -> awaitZero(whole, offset, length, flags);
    }

    /// Awaits a zero request. If it is rejected, it may have been too long.
    private void awaitZero(Pending whole, long offset, long length, Set<WriteFlag> flags) throws BlockException {
        try {
            whole.await();
        } catch (BlockException e) {
            if (e.kind() != Kind.INVALID) {
                throw e;
            }
            zero(offset, length, flags);
        }
    }

    /// Sends a [#flush]. If the server does not support flush it has no cache, and nothing is sent. A failed device
    /// still fails the flush.
    @Override
    public Pending startFlush() {
        FlushTracker tracker = flushes;
        if (tracker != null
                && ClientWrites.isClosing()
                && (tracker.isFlushed() || !export.has(NbdProtocol.FLAG_SEND_FLUSH))) {
            return Pending.DONE;
        }
        return export.has(NbdProtocol.FLAG_SEND_FLUSH)
                ? start(NbdProtocol.CMD_FLUSH, 0, 0, 0, null)
                : new Replay(connections, NbdConnection::startNothing);
    }

    /// Splits a transfer into requests within the server's payload limit.
    private Pending startTransfer(int command, int flags, long offset, ByteBuffer payload) {
        int length = payload.remaining();
        int max = export.payloadMax();
        if (length <= max) {
            return start(command, flags, offset, length, payload);
        }
        List<Pending> parts = new ArrayList<>();
        for (int done = 0; done < length; done += Math.min(max, length - done)) {
            int step = Math.min(max, length - done);
            ByteBuffer part = payload.slice(payload.position() + done, step);
            parts.add(start(command, flags, offset + done, step, part));
        }
        return () -> awaitAll(parts);
    }

    /// Waits for all requests, even after a failure, since each owns a part of the buffer. Then throws the first
    /// failure.
    private static void awaitAll(List<Pending> parts) throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        parts.forEach(part -> attempts.make(part::await));
        attempts.finish();
    }

    private static int fuaFlag(Set<WriteFlag> flags) {
        return flags.contains(WriteFlag.FUA) ? NbdProtocol.CMD_FLAG_FUA : 0;
    }

    private static int zeroFlags(Set<WriteFlag> flags) {
        return fuaFlag(flags)
                | (flags.contains(WriteFlag.MAY_UNMAP) ? 0 : NbdProtocol.CMD_FLAG_NO_HOLE)
                | (flags.contains(WriteFlag.FAST) ? NbdProtocol.CMD_FLAG_FAST_ZERO : 0);
    }

    private Pending start(int command, int flags, long offset, long length, @Nullable ByteBuffer payload) {
        // The caller may change the position of its buffer while it waits.
        ByteBuffer bytes = payload == null ? null : payload.duplicate();
        return start(
                command, flags, offset, length, bytes, it -> it.startRequest(command, flags, offset, length, bytes));
    }

    private Pending start(
            int command, int flags, long offset, long length, @Nullable ByteBuffer bytes, Replay.Attempt attempt) {
        DiskSamples samples = connections.samples;
        return samples == null
                ? send(command, flags, offset, length, bytes, attempt)
                : samples.start(
                        () -> send(command, flags, offset, length, bytes, attempt), command, offset, length, bytes);
    }

    private Pending send(
            int command, int flags, long offset, long length, @Nullable ByteBuffer bytes, Replay.Attempt attempt) {
        WriteVerifier verifier = connections.verifier();
        FlushTracker tracker = flushes;
        long covered = tracker == null ? 0 : tracker.acknowledged();
        Pending request = verifier == null
                ? new Replay(connections, attempt)
                : verifier.start(ownFlushes, connections, attempt, command, flags, offset, length, bytes);
        return tracker == null ? request : tracker.track(request, command, flags, covered);
    }

    /// Returns the cause of the device's permanent failure, or null while it works or may reconnect.
    @Override
    public @Nullable BlockException failure() {
        return connections.failure();
    }

    @Override
    public void abort(BlockException cause) {
        connections.end(cause);
    }

    @Override
    public void requireVerifiedWrites(boolean required) {
        FlushTracker tracker = flushes;
        long written = tracker == null ? 0 : tracker.acknowledged();
        connections.failsOnLoss = () -> strictUsers.get() > 0 || (tracker != null && tracker.flushed() < written);
        strictUsers.addAndGet(required ? 1 : -1);
    }

    @Override
    public boolean trackCopy() {
        return connections.trackCopy();
    }

    @Override
    public void stopWaiting() {
        connections.stopWaiting();
    }

    @Override
    public long possibleLosses() {
        return connections.possibleLosses.get();
    }

    @Override
    public long reconnections() {
        return connections.reconnections.get();
    }

    @Override
    public boolean pin(ImagePin pin) throws BlockException {
        connections.pin = pin;
        if (connections.reconnects() && connections.samples == null) {
            connections.samples = new DiskSamples(DiskSamples.ALL_DATA, export);
            // The format's header is the first sample.
            read(0, ByteBuffer.allocate((int) Math.min(size(), Math.max(SECTOR_BYTES, export.minimumBlock()))));
        }
        return connections.reconnects();
    }

    @Override
    public @Nullable BlockException disconnection() {
        BlockException failure = connections.failure();
        return failure != null ? failure : connections.pick().loss();
    }

    @Override
    public @Nullable ImageSite site() {
        NbdConnection first = connections.working().stream().findFirst().orElseGet(connections::pick);
        return first.hasSite ? new RemoteSite(connections, first) : null;
    }

    @Override
    public boolean canGrow() {
        return export.has(NbdProtocol.FLAG_SEND_RESIZE);
    }

    @Override
    public void growBy(long bytes) throws BlockException {
        long size = Math.ceilDiv(size() + bytes, export.minimumBlock()) * export.minimumBlock();
        // A request that was repeated on a new connection could reach another image.
        connections
                .pick()
                .startRequest(NbdProtocol.CMD_RESIZE, 0, size, 0, null)
                .await();
    }

    @Override
    public String exportDescription() {
        return connections.pick().export().description();
    }

    @Override
    public ExportIdentity exportIdentity() {
        return connections.pick().identity;
    }

    @Override
    public void close() {
        connections.close();
    }
}
