package dev.lockstep.repagent.agent;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.Uninterruptible;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.repagent.ClusterHasher;
import dev.lockstep.repagent.FileState;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.Ack;
import dev.lockstep.repagent.Message.AgentShutdown;
import dev.lockstep.repagent.Message.Handover;
import dev.lockstep.repagent.Message.HashReq;
import dev.lockstep.repagent.Message.HashRes;
import dev.lockstep.repagent.Message.Mark;
import dev.lockstep.repagent.Message.Refused;
import dev.lockstep.repagent.Message.RemoteIoReq;
import dev.lockstep.repagent.Message.StaleReq;
import dev.lockstep.repagent.Message.StaleRes;
import dev.lockstep.repagent.Message.StartProtect;
import dev.lockstep.repagent.Message.Welcome;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Position;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.RefusedException;
import dev.lockstep.repagent.SourceReport;
import dev.lockstep.runtime.Time;
import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.net.SocketException;
import java.nio.ByteBuffer;
import java.nio.channels.ClosedChannelException;
import java.time.Duration;
import java.util.BitSet;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One connection to a hub. The thread that calls [#run] receives the hub's requests and handles them in order. A
/// second thread sends the [SendQueue].
final class HubSession implements Closeable {
    /// The status of a failed read or write: Linux's `EIO`.
    static final int EIO = 5;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    /// How far a `HASH_RES` looks for zeroes after the compared range.
    private static final long LOOKAHEAD_BYTES = 16L << 30;

    private final MessageChannel channel;
    private final List<Volume> volumes;
    private final SendQueue outgoing;
    private final ResyncRounds rounds;
    private final @Nullable FreezeHook hook;
    private final GuestFence fence;
    private final FailbackTarget failback;

    /// Whether this connection carries a failback.
    private boolean returning;

    private final CountDownLatch ended = new CountDownLatch(1);

    /// When the current wait for a message began. Time spent reading a slow disk does not count as silence.
    private volatile long listeningNanos;

    private volatile boolean isClosed;
    private volatile boolean isListening;
    private volatile boolean isPaused;

    /// Creates a session.
    ///
    /// @param volumes the volumes to report; fixed for the session
    HubSession(
            MessageChannel channel,
            List<Volume> volumes,
            SendQueue outgoing,
            ResyncRounds rounds,
            GuestFence fence,
            @Nullable FreezeHook hook) {
        this.channel = channel;
        this.volumes = volumes;
        this.outgoing = outgoing;
        this.rounds = rounds;
        this.hook = hook;
        this.fence = fence;
        this.failback = new FailbackTarget(outgoing);
    }

    /// Returns the volumes reported to the hub.
    List<Volume> volumes() {
        return volumes;
    }

    /// Whether the hub has paused replication for lack of space.
    boolean isPaused() {
        return isPaused;
    }

    /// Whether the session has been waiting for a message for longer than `time`.
    boolean isSilentFor(Duration time) {
        return isListening && Time.nanos() - listeningNanos > time.toNanos();
    }

    /// Performs the handshake.
    ///
    /// @param agent the ID of the running agent
    /// @throws IOException also if the hub rejects the agent, with the hub's reason
    void handshake(String machine, int agent) throws IOException {
        send(new Message.Hello(Protocol.VERSION, baseline(volumes), outgoing.number(), machine, agent));
        Message reply = firstReply();
        Map<Volume, Long> hubNumbers = new HashMap<>();
        for (long number = 0;
                reply instanceof Message.HistoryReq(String name, long history);
                number++, reply = receive()) {
            Optional<Volume> requested =
                    volumes.stream().filter(volume -> volume.name.equals(name)).findAny();
            if (requested.isPresent()) {
                hubNumbers.put(requested.get(), number);
            }
            send(requested
                    .map(volume -> volume.history.report(history))
                    .orElse(new Message.HistoryRes("", WriteIntentFile.NOTHING, Position.NONE, FileState.UNTOUCHED)));
        }
        for (; reply instanceof StaleRes(List<Message.Range> ranges); reply = receive()) {
            for (Message.Range range : ranges) {
                long offset = range.offsetSectors() * SECTOR_BYTES;
                for (Volume volume : volumes) {
                    if (range.volumeId() == hubNumbers.getOrDefault(volume, -1L) && offset < volume.size) {
                        volume.compare(offset, range.sizeSectors() * SECTOR_BYTES, outgoing);
                    }
                }
            }
        }
        if (!(reply instanceof Welcome welcome)) {
            throw unexpectedMessage();
        }
        volumes.forEach(volume -> volume.hubHas(welcome.generation()));
        outgoing.resume(volumes, welcome.sequence());
        returning = welcome.returning();
        if (returning) {
            fence.depose();
        }
        for (Volume volume : volumes) {
            volume.history.join(welcome, outgoing);
        }
        send(new Message.ReportVmVolumes(volumes.stream()
                .map(each -> new Message.Volume(each.name, each.sectors()))
                .toList()));
        for (Volume _ : volumes) {
            if (!(receive() instanceof StartProtect(long id, String name))) {
                throw unexpectedMessage();
            }
            volumes.stream().filter(each -> each.name.equals(name)).forEach(each -> each.id = id);
        }
        if (!returning) {
            fence.reinstate();
        }
        outgoing.open();
    }

    private Message firstReply() throws IOException {
        try {
            return receive();
        } catch (EOFException | SocketException e) {
            throw new IOException(
                    "the hub closed the connection without a reply. If it requires TLS, pass --tls-psk or --tls-certificates",
                    e);
        }
    }

    /// Returns the generation to which all write-intent bitmaps refer. A new bitmap has everything marked, so it
    /// fits any generation.
    private static UUID baseline(List<Volume> volumes) {
        List<UUID> known = volumes.stream()
                .filter(volume -> !volume.isNew())
                .map(volume -> volume.log.baseline())
                .distinct()
                .toList();
        if (known.contains(Protocol.RETURNING)) {
            // The agent may have crashed while it was updating the bitmaps one by one.
            return Protocol.RETURNING;
        }
        return known.size() == 1 ? known.getFirst() : WriteIntentFile.NOTHING;
    }

    /// Serves the hub until the connection ends.
    void run() throws IOException {
        // A platform thread: it mostly waits for the socket, which costs less CPU than on a virtual thread.
        Thread sender = Thread.ofPlatform().daemon().name("repagent-sender").start(this::sendQueue);
        Thread flusher = Thread.ofVirtual().name("repagent-failback").start(failback::flushWrites);
        try {
            for (Message message = receive(); !isEnd(message); message = receive()) {
                answer(message);
                rounds.endIfDone();
            }
        } finally {
            close();
            outgoing.close();
            sender.interrupt();
            failback.stop();
            // A thread that still ran could take or queue messages in the next session.
            Uninterruptible.join(sender);
            Uninterruptible.join(flusher);
            rounds.end();
            ended.countDown();
        }
    }

    /// Completes the failback if the message is a handover, and returns whether it was.
    private boolean isEnd(Message message) throws IOException {
        if (!returning || !(message instanceof Handover(UUID generation))) {
            return false;
        }
        for (Volume volume : volumes) {
            volume.log.settle(generation);
        }
        fence.reinstate();
        outgoing.exclusively(() -> volumes.forEach(Volume::endReturn));
        return true;
    }

    /// Ends a closed session at once, because its remaining requests to a slow disk would delay the next connection.
    private void checkOpen() throws ClosedChannelException {
        if (isClosed) {
            throw new ClosedChannelException();
        }
    }

    private void answer(Message message) throws IOException {
        if (!(message instanceof Ack)) {
            checkOpen();
        }
        switch (message) {
            case Ack ack -> {
                isPaused = ack.paused();
                outgoing.confirm(ack);
            }
            case StaleReq _ -> outgoing.send(new StaleRes(rounds.next()));
            case Mark(boolean quiesce, String name, boolean isFenced) -> mark(quiesce, name, isFenced);
            case RemoteIoReq request when request.isRead() -> read(request);
            case RemoteIoReq request when returning -> write(request);
            case HashReq request -> compare(request);
            default -> throw unexpectedMessage();
        }
    }

    private void mark(boolean quiesce, String name, boolean isFenced) throws IOException {
        fence.setFailingOver(isFenced);
        if (isFenced) {
            // The point must cover the writes in flight.
            volumes.forEach(
                    volume -> volume.ranges.exclusive(0, volume.disk.size()).close());
        } else {
            for (Volume volume : volumes) {
                volume.storePosition(outgoing);
            }
        }
        FreezeHook freezing = hook;
        if (freezing != null && (quiesce || freezing.isRunning())) {
            // The session must keep receiving while the hook runs.
            Thread.ofVirtual().name("repagent-freeze").start(() -> freezing.mark(name, quiesce, outgoing));
        } else {
            outgoing.point(name, false);
        }
    }

    private void read(RemoteIoReq request) throws IOException {
        long offset = request.offsetSectors() * SECTOR_BYTES;
        long length = (long) request.sizeSectors() * SECTOR_BYTES;
        Volume volume = volume(request.volumeId(), offset, length);
        Payload payload = Payload.room((int) length);
        try (Hold _ = volume.ranges.shared(offset, length)) {
            volume.source().read(offset, payload.data().duplicate());
            if (Zeroes.fill(payload.data())) {
                payload.release();
                payload = Payload.NOTHING;
            }
            outgoing.answer(request.reqId(), volume, offset, length, payload);
        } catch (BlockException e) {
            payload.release();
            if (volume.excludeUnreadable(offset, length, outgoing)) {
                LOG.warn("{}: {}", e.getMessage(), volume.unreadable());
            }
            outgoing.answer(request.reqId(), volume, EIO);
        }
    }

    /// Applies a write of a failback.
    private void write(RemoteIoReq request) throws IOException {
        long offset = request.offsetSectors() * SECTOR_BYTES;
        long length = (long) request.sizeSectors() * SECTOR_BYTES;
        failback.write(request, volume(request.volumeId(), offset, length), offset, length);
    }

    private void compare(HashReq request) throws IOException {
        int bytes = Protocol.CLUSTER_BYTES;
        if (request.clusterSectors() != bytes / SECTOR_BYTES) {
            throw new IOException("protocol error: the hub requested hashes of clusters that are not 64 KiB");
        }
        long offset = request.offsetSectors() * SECTOR_BYTES;
        ByteBuffer hashes = request.hashes();
        int count = hashes.remaining() / Protocol.HASH_BYTES;
        Volume volume = volume(request.volumeId(), offset, 1);
        BitSet differing = new BitSet(count);
        long end = Math.min(volume.size, offset + (long) count * bytes);
        // Only during a failback can no guest write to a hole. Otherwise RoundScan has sent the holes already.
        ExtentCursor extents = returning ? new ExtentCursor(volume.disk::extents, end) : null;
        ClusterHasher hasher = new ClusterHasher((at, into) -> volume.source().read(at, into), extents);
        for (int i = 0; i < count; i++) {
            checkOpen();
            long at = offset + (long) i * bytes;
            int length = (int) Math.min(bytes, volume.size - at);
            ByteBuffer expected = hashes.slice(i * Protocol.HASH_BYTES, Protocol.HASH_BYTES);
            if (length <= 0 || !isEqual(volume, at, length, hasher, expected)) {
                differing.set(i);
            }
        }
        int bitmapBytes = Math.ceilDiv(count, Byte.SIZE);
        ByteBuffer answer = ByteBuffer.allocate(bitmapBytes + (extents == null ? 0 : SourceReport.BYTES))
                .put(0, differing.toByteArray());
        if (extents != null) {
            // Looking ahead is slow on a fragmented disk, and is useful only within a hole.
            long limit = extents.zeroBytes(offset) < end - offset ? end : Math.min(volume.size, end + LOOKAHEAD_BYTES);
            long zeroBytes = new ExtentCursor(volume.disk::extents, limit).zeroBytes(end);
            failback.report(volume, zeroBytes, fence.hasGuest()).putInto(answer);
        }
        outgoing.send(new HashRes(request.reqId(), volume.id, answer));
    }

    /// Compares a cluster with the hub's hash. A cluster that cannot be read differs.
    private boolean isEqual(Volume volume, long offset, int length, ClusterHasher hasher, ByteBuffer hash) {
        try (Hold _ = volume.ranges.shared(offset, length)) {
            boolean equal = hasher.hash(offset, length).equals(hash);
            if (!equal && !returning && outgoing.isReplicated(volume, offset, length)) {
                volume.compareAll(outgoing);
            }
            return outgoing.compared(volume, offset, length, equal);
        } catch (BlockException _) {
            return outgoing.compared(volume, offset, length, false);
        }
    }

    private Volume volume(long id, long offset, long length) throws IOException {
        if (length > Protocol.DATA_BYTES_MAX || outgoing.isOverfull()) {
            throw new IOException("protocol error: the hub requested more than 32 MiB at once");
        }
        for (Volume volume : volumes) {
            if (volume.id == id && offset + length <= volume.size) {
                return volume;
            }
        }
        throw new IOException("protocol error: the hub requested %d bytes at 0x%x of volume %d, which is out of range"
                .formatted(length, offset, id));
    }

    private static IOException unexpectedMessage() {
        return new IOException("protocol error: unexpected message from the hub");
    }

    private Message receive() throws IOException {
        listeningNanos = Time.nanos();
        isListening = true;
        Message message = channel.read();
        isListening = false;
        if (message instanceof Refused(String reason, int code)) {
            if (code == Refused.RECOVERED) {
                fence.depose();
                for (Volume volume : volumes) {
                    volume.history.markDeposed();
                }
            }
            throw new RefusedException(reason, code);
        }
        return message;
    }

    private void send(Message message) throws IOException {
        channel.write(message);
        channel.flush();
    }

    private void sendQueue() {
        try {
            boolean keepSending = true;
            while (keepSending) {
                Deque<QueuedMessage> batch = outgoing.take();
                try {
                    for (QueuedMessage entry : batch) {
                        entry.sendTo(channel);
                        keepSending &= !(entry.message() instanceof AgentShutdown);
                    }
                    channel.flush();
                } finally {
                    outgoing.sent(batch);
                }
            }
        } catch (IOException | InterruptedException e) {
            LOG.debug("the sender has stopped: {}", e.getMessage());
        } finally {
            close();
        }
    }

    /// Waits for the session to end.
    void awaitEnd(long nanos) {
        try {
            boolean _ = ended.await(nanos, TimeUnit.NANOSECONDS);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// Closes the connection. May be called from any thread.
    @Override
    public void close() {
        isClosed = true;
        try {
            channel.close();
        } catch (IOException e) {
            LOG.debug("closing the connection: {}", e.getMessage());
        }
    }
}
