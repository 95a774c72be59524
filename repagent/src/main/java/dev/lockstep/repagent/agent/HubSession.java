package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.RegionLog;
import dev.lockstep.repagent.ClusterHasher;
import dev.lockstep.repagent.ExtentCursor;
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
import dev.lockstep.repagent.Protocol;
import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.net.SocketException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.time.Duration;
import java.util.BitSet;
import java.util.Deque;
import java.util.EnumSet;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One connection to a hub. The thread that runs it hears the hub and reads the disks for it, one
/// request after another; a second one sends what the queue has.
final class HubSession implements Closeable {
    /// Linux's, as the seed's agents report it.
    static final int EIO = 5;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    /// How far a `HASH_RES` looks for zeroes after the compared range.
    private static final long LOOKAHEAD_BYTES = 16L << 30;

    private final MessageChannel channel;
    private final List<Volume> volumes;
    private final SendQueue outgoing;
    private final Rounds rounds;
    private final @Nullable FreezeHook hook;

    /// Whether the machine runs at the hub, which brings the disks here up to date.
    private boolean returning;

    private final CountDownLatch ended = new CountDownLatch(1);

    /// Since when the hub is listened to. While a slow disk is read for it, nobody hears it.
    private volatile long listeningNanos;

    private volatile boolean isListening;

    /// The hub does not want this machine, and says why.
    static final class RefusedException extends IOException {
        private static final long serialVersionUID = 1L;

        private RefusedException(String reason) {
            super(reason);
        }
    }

    /// @param volumes those that the hub is told of; they stay the same
    HubSession(
            MessageChannel channel,
            List<Volume> volumes,
            SendQueue outgoing,
            Rounds rounds,
            @Nullable FreezeHook hook) {
        this.channel = channel;
        this.volumes = volumes;
        this.outgoing = outgoing;
        this.rounds = rounds;
        this.hook = hook;
    }

    /// The volumes that the hub knows.
    List<Volume> volumes() {
        return volumes;
    }

    /// Whether the hub is listened to and has said nothing for longer than that.
    boolean isSilentFor(Duration time) {
        return isListening && System.nanoTime() - listeningNanos > time.toNanos();
    }

    /// Introduces the machine.
    ///
    /// @throws IOException also if the hub refuses it, with its reason
    void greet(String machine) throws IOException {
        send(new Message.Hello(Protocol.VERSION, baseline(volumes), outgoing.number(), machine));
        if (!(firstReply() instanceof Welcome welcome)) {
            throw outOfTurn();
        }
        outgoing.resume(volumes, welcome.sequence());
        returning = welcome.returning();
        for (Volume volume : volumes) {
            if (returning) {
                volume.beginReturn();
            } else if (!volume.log.baseline().equals(welcome.generation())) {
                outgoing.exclusively(volume::suspectAll);
                volume.rebase(welcome.generation());
            }
        }
        send(new Message.ReportVmVolumes(volumes.stream()
                .map(each -> new Message.Volume(each.name, each.sectors()))
                .toList()));
        for (Volume _ : volumes) {
            if (!(hear() instanceof StartProtect(long id, String name))) {
                throw outOfTurn();
            }
            volumes.stream().filter(each -> each.name.equals(name)).forEach(each -> each.id = id);
        }
        outgoing.open();
    }

    private Message firstReply() throws IOException {
        try {
            return hear();
        } catch (EOFException | SocketException e) {
            throw new IOException(
                    "the hub closed the connection without a reply. If it requires TLS, pass --tls-psk or --tls-certificates",
                    e);
        }
    }

    /// The state of the replicas that all logs speak of. One that speaks of none yet has everything
    /// marked, which is right for any.
    private static UUID baseline(List<Volume> volumes) {
        List<UUID> known = volumes.stream()
                .filter(volume -> !volume.isNew())
                .map(volume -> volume.log.baseline())
                .distinct()
                .toList();
        if (known.contains(Protocol.RETURNING)) {
            // It crashed while the logs were changed one after another.
            return Protocol.RETURNING;
        }
        return known.size() == 1 ? known.getFirst() : RegionLog.NOTHING;
    }

    /// Serves the hub until one side ends the connection.
    void run() throws IOException {
        // It waits for the socket most of the time, which the kernel does with less effort than the
        // scheduler of virtual threads: that is taken from the guest where cores are busy.
        Thread sender = Thread.ofPlatform().daemon().name("repagent-sender").start(this::sendQueue);
        try {
            for (Message message = hear(); !isEnd(message); message = hear()) {
                answer(message);
            }
        } finally {
            close();
            outgoing.close();
            sender.interrupt();
            awaitEnd(sender);
            rounds.end();
            ended.countDown();
        }
    }

    /// Whoever sends must not take what the next session's hub is to have.
    private static void awaitEnd(Thread sender) {
        boolean interrupted = false;
        while (sender.isAlive()) {
            try {
                sender.join();
            } catch (InterruptedException _) {
                interrupted = true;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /// Whether the hub hands the machine over, whose disks here are the newest then.
    private boolean isEnd(Message message) throws IOException {
        if (!returning || !(message instanceof Handover(UUID generation))) {
            return false;
        }
        for (Volume volume : volumes) {
            volume.log.settle(generation);
        }
        outgoing.exclusively(() -> volumes.forEach(Volume::endReturn));
        return true;
    }

    private void answer(Message message) throws IOException {
        switch (message) {
            case Ack(long sequence) -> outgoing.confirm(sequence);
            case StaleReq _ -> outgoing.tell(new StaleRes(rounds.next()));
            case Mark(boolean quiesce, String name) -> mark(quiesce, name);
            case RemoteIoReq request when request.isRead() -> read(request);
            case RemoteIoReq request when returning -> write(request);
            case HashReq request -> compare(request);
            default -> throw outOfTurn();
        }
    }

    private void mark(boolean quiesce, String name) {
        FreezeHook freezing = hook;
        if (quiesce && freezing != null) {
            // The hub is heard while the guest takes its time.
            Thread.ofVirtual().name("repagent-freeze").start(() -> freezing.mark(name, outgoing));
        } else {
            outgoing.point(name, false);
        }
    }

    private void read(RemoteIoReq request) throws IOException {
        long offset = request.offsetSectors() * Protocol.SECTOR_BYTES;
        long length = (long) request.sizeSectors() * Protocol.SECTOR_BYTES;
        Volume volume = volume(request.volumeId(), offset, length);
        Payload payload = Payload.room((int) length);
        try (Hold _ = volume.ranges.shared(offset, length)) {
            volume.read(offset, payload.data().duplicate());
            if (Zeroes.fill(payload.data())) {
                payload.release();
                payload = Payload.NOTHING;
            }
            outgoing.answer(request.reqId(), volume, offset, length, payload);
        } catch (BlockException e) {
            payload.release();
            if (volume.giveUp(offset, length, outgoing)) {
                LOG.warn("{}: {}", e.getMessage(), volume.unreadable());
            }
            outgoing.answer(request.reqId(), volume, EIO);
        }
        rounds.endIfDone();
    }

    /// The hub has a newer disk.
    private void write(RemoteIoReq request) throws IOException {
        long offset = request.offsetSectors() * Protocol.SECTOR_BYTES;
        long length = (long) request.sizeSectors() * Protocol.SECTOR_BYTES;
        Volume volume = volume(request.volumeId(), offset, length);
        int status = 0;
        try {
            if (request.data().hasRemaining()) {
                volume.disk.write(offset, request.data(), WriteFlag.DURABLE);
            } else {
                volume.disk.zero(offset, length, EnumSet.of(WriteFlag.FUA, WriteFlag.MAY_UNMAP));
            }
        } catch (BlockException e) {
            LOG.warn("'{}' cannot be brought up to date: {}", volume.name, e.getMessage());
            status = EIO;
        }
        outgoing.answer(request.reqId(), volume, status);
    }

    private void compare(HashReq request) throws IOException {
        int bytes = Protocol.CLUSTER_BYTES;
        if (request.clusterSectors() != bytes / Protocol.SECTOR_BYTES) {
            throw new IOException("the hub compares other clusters than those of 64 KiB");
        }
        long offset = request.offsetSectors() * Protocol.SECTOR_BYTES;
        ByteBuffer hashes = request.hashes();
        int count = hashes.remaining() / Protocol.HASH_BYTES;
        Volume volume = volume(request.volumeId(), offset, 1);
        BitSet differing = new BitSet(count);
        long end = Math.min(volume.size, offset + (long) count * bytes);
        // Only during a failback can no guest write to a hole. Otherwise Rounds has removed the holes already.
        ExtentCursor extents =
                returning ? new ExtentCursor(volume.disk::extents, Math.min(volume.size, end + LOOKAHEAD_BYTES)) : null;
        ClusterHasher hasher = new ClusterHasher(volume::read, extents);
        for (int i = 0; i < count; i++) {
            long at = offset + (long) i * bytes;
            int length = (int) Math.min(bytes, volume.size - at);
            ByteBuffer expected = hashes.slice(i * Protocol.HASH_BYTES, Protocol.HASH_BYTES);
            if (length <= 0 || !isEqual(volume, at, length, hasher, expected)) {
                differing.set(i);
            }
        }
        int bitmapBytes = Math.ceilDiv(count, Byte.SIZE);
        ByteBuffer answer = ByteBuffer.allocate(bitmapBytes + (extents == null ? 0 : Long.BYTES))
                .order(ByteOrder.LITTLE_ENDIAN)
                .put(0, differing.toByteArray());
        if (extents != null) {
            answer.putLong(bitmapBytes, extents.zeroBytes(end));
        }
        outgoing.tell(new HashRes(request.reqId(), volume.id, answer));
        rounds.endIfDone();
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
            throw new IOException("the hub asked for more than 32 MiB at once");
        }
        for (Volume volume : volumes) {
            if (volume.id == id && offset + length <= volume.size) {
                return volume;
            }
        }
        throw new IOException(
                "the hub asked for %d bytes at 0x%x of volume %d, which has none there".formatted(length, offset, id));
    }

    private static IOException outOfTurn() {
        return new IOException("the hub said something that makes no sense here");
    }

    private Message hear() throws IOException {
        listeningNanos = System.nanoTime();
        isListening = true;
        Message message = channel.read();
        isListening = false;
        if (message instanceof Refused(String reason)) {
            throw new RefusedException(reason);
        }
        return message;
    }

    private void send(Message message) throws IOException {
        channel.write(message);
        channel.flush();
    }

    private void sendQueue() {
        try {
            boolean goesOn = true;
            while (goesOn) {
                Deque<QueuedMessage> batch = outgoing.take();
                try {
                    for (QueuedMessage entry : batch) {
                        entry.sendTo(channel);
                        goesOn &= !(entry.message() instanceof AgentShutdown);
                    }
                    channel.flush();
                } finally {
                    outgoing.sent(batch);
                }
            }
        } catch (IOException | InterruptedException e) {
            LOG.debug("sending has ended: {}", e.getMessage());
        } finally {
            close();
        }
    }

    /// Waits for the connection's end.
    void awaitEnd(long nanos) {
        try {
            boolean _ = ended.await(nanos, TimeUnit.NANOSECONDS);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// Ends the connection, from any thread.
    @Override
    public void close() {
        try {
            channel.close();
        } catch (IOException e) {
            LOG.debug("closing the connection: {}", e.getMessage());
        }
    }
}
