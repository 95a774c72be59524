package dev.lockstep.repagent.hub.failover;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.Budgets;
import dev.lockstep.block.Closer;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.repagent.ClusterHasher;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.SourceReport;
import dev.lockstep.repagent.hub.admission.ClusterHashes;
import dev.lockstep.repagent.hub.storage.ReplicaImage;
import dev.lockstep.repagent.hub.storage.VolumeChange;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.Set;
import java.util.SortedMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Copies the disks of a recovered machine back to its source host. It first sends the clusters whose hashes
/// differ, and then the writes that the guest keeps making on the hub. Requests are pipelined.
final class Failback {
    private static final int CLUSTER_BYTES = Protocol.CLUSTER_BYTES;

    private static final Logger LOG = LoggerFactory.getLogger(Failback.class);

    /// The clusters compared in one request. Hashing them must take less time than the socket needs to run empty.
    private static final int COMPARED = 32;

    /// Allows 32 MiB in each round trip. Hashing further ahead would delay the data.
    private static final int COMPARISONS_MAX = 16;

    private static final long UNANSWERED_BYTES_MAX = Budgets.FAILBACK_WRITES;

    /// A request to compare `count` clusters.
    private record Comparison(int request, long first, int count) {}

    /// An action on the clusters from `first` to before `after`.
    private interface ClusterAction {
        void run(long first, long after) throws IOException;
    }

    /// The hub's side of a comparison with a disk of the source host.
    ///
    /// @param beforeHashing runs before some clusters are read
    private record Side(
            int volume,
            long size,
            ClusterHasher.Source data,
            ExtentCursor.Source extents,
            ClusterAction beforeHashing) {
        static Side of(int volume, DirtyTrackingDisk disk, ClusterAction beforeHashing) {
            Gate gate = new Gate(disk);
            return new Side(volume, disk.size(), gate::read, gate::extents, beforeHashing);
        }
    }

    private final MessageChannel channel;
    private final SortedMap<Integer, DirtyTrackingDisk> disks;
    private final CountDownLatch ended = new CountDownLatch(1);

    /// The data bytes of each unanswered write, by request.
    private final Map<Integer, Integer> writes = new HashMap<>();

    private final AtomicLong unansweredBytes = new AtomicLong();
    private final AtomicLong uncomparedBytes = new AtomicLong();

    /// The comparisons in progress, oldest first, and the replies that have arrived for them.
    private final Queue<Comparison> comparisons = new ArrayDeque<>();

    private final Queue<Message.HashRes> results = new ArrayDeque<>();
    private int lastRequest;
    private volatile boolean isSourceInUse;

    /// Creates a failback over a connection whose handshake is complete.
    ///
    /// @param disks the recovered disks, by volume number
    Failback(MessageChannel channel, SortedMap<Integer, DirtyTrackingDisk> disks) {
        this.channel = channel;
        this.disks = disks;
        disks.values().forEach(disk -> uncomparedBytes.addAndGet(disk.size()));
    }

    SortedMap<Integer, DirtyTrackingDisk> disks() {
        return disks;
    }

    /// Returns an upper bound for the amount still to be compared or sent.
    long leftBytes() {
        long dirty = disks.values().stream()
                .mapToLong(disk -> disk.written().count())
                .sum();
        return uncomparedBytes.get() + unansweredBytes.get() + dirty * CLUSTER_BYTES;
    }

    /// Whether the agent's last reply has reported a guest on the source host.
    boolean isSourceInUse() {
        return isSourceInUse;
    }

    /// Sends heartbeats until the failback has ended.
    void startHeartbeats() {
        Thread.ofVirtual().name("failback-heartbeat").start(this::keepAlive);
    }

    /// Checks that the source host has space for the disks.
    void checkSpace() throws IOException {
        FailbackSpace space = new FailbackSpace();
        for (var entry : disks.entrySet()) {
            DirtyTrackingDisk disk = entry.getValue();
            space.checkSource(FailbackSpace.dataBytes(disk, 0, disk.written().size()), query(entry));
        }
    }

    /// Repairs a replica's image from the source disk, before that is overwritten. No request may be unanswered.
    void repair(int volume, ReplicaImage image) throws IOException {
        ClusterBitmap damaged = image.damaged();
        long size = Objects.requireNonNull(disks.get(volume)).size();
        for (long at = damaged.nextSet(0); at * BLOCK_BYTES < size; ) {
            long offset = at * BLOCK_BYTES & -CLUSTER_BYTES;
            int length = (int) Math.min(CLUSTER_BYTES, size - offset);
            requestRead(volume, offset, length);
            ByteBuffer data = awaitRead().data();
            if (data.remaining() == length) {
                image.repair(new VolumeChange(volume, offset, length, data));
            }
            at = damaged.nextSet(Math.ceilDiv(offset + length, BLOCK_BYTES));
        }
        image.sync();
        image.syncChecksums();
    }

    /// Requests data of the source host. No write and no comparison may be unanswered.
    void requestRead(int volume, long offset, int length) throws IOException {
        send(new Message.RemoteIoReq(
                ++lastRequest, length / SECTOR_BYTES, volume, offset / SECTOR_BYTES, true, Message.NOTHING));
    }

    /// Returns the reply to the oldest [#requestRead].
    Message.RemoteIoRes awaitRead() throws IOException {
        while (true) {
            try (Deadline _ = new Deadline(Protocol.SILENCE_MAX, this::disconnect)) {
                Message reply = channel.read();
                if (reply instanceof Message.RemoteIoRes read) {
                    return read;
                } else if (!(reply instanceof Message.Point)) {
                    throw unexpectedMessage();
                }
            }
        }
    }

    /// Returns the clusters in which a disk of the source host differs from its replica.
    ClusterBitmap compareReplica(int volume, ReplicaImage image) throws IOException {
        DirtyTrackingDisk disk = disks.get(volume);
        uncomparedBytes.addAndGet(image.size() - (disk == null ? 0 : disk.size()));
        ClusterBitmap differing = new ClusterBitmap(Math.ceilDiv(image.size(), CLUSTER_BYTES));
        compare(new Side(volume, image.size(), image::readToCompare, image::extents, (_, _) -> {}), differing::set);
        return differing;
    }

    /// Compares the disks and sends the clusters that differ.
    ///
    /// @param known the volumes whose differences are marked as written already
    void compare(Set<Integer> known) throws IOException {
        for (var entry : disks.entrySet()) {
            int volume = entry.getKey();
            DirtyTrackingDisk disk = entry.getValue();
            if (!known.contains(volume)) {
                compare(
                        Side.of(volume, disk, disk.written()::clear),
                        (first, after) -> disk.copy(first, after, writerOf(volume)));
            }
        }
    }

    private void compare(Side disk, ClusterAction onDifference) throws IOException {
        long clusters = Math.ceilDiv(disk.size(), CLUSTER_BYTES);
        long laterBytes = uncomparedBytes.get() - disk.size();
        long next = 0;
        while (next < clusters || !comparisons.isEmpty()) {
            // The window grows by one request for each reply, so that the first data is sent early.
            for (int i = 0; i < 2 && next < clusters && comparisons.size() < COMPARISONS_MAX; i++) {
                int count = (int) Math.min(COMPARED, clusters - next);
                disk.beforeHashing.run(next, next + count);
                requestComparison(disk, next, count);
                next += count;
            }
            Comparison done = comparisons.element();
            ByteBuffer differs = awaitComparison();
            for (int index = 0; index < done.count; index++) {
                int from = index;
                while (index < done.count && ClusterHashes.differs(differs, index)) {
                    index++;
                }
                if (index > from) {
                    onDifference.run(done.first + from, done.first + index);
                }
            }
            long end = Math.min(disk.size(), (done.first + done.count) * CLUSTER_BYTES);
            long zeroesEnd = end
                    + Math.min(
                            disk.size() - end,
                            SourceReport.of(differs, done.count).zeroBytes());
            if (next * CLUSTER_BYTES < zeroesEnd) {
                // Skip what is a hole on both hosts.
                next += new ExtentCursor(disk.extents, zeroesEnd).zeroBytes(next * CLUSTER_BYTES) / CLUSTER_BYTES;
            }
            uncomparedBytes.set(laterBytes + disk.size() - end);
        }
        uncomparedBytes.set(laterBytes);
    }

    private void requestComparison(Side disk, long first, int count) throws IOException {
        long offset = first * CLUSTER_BYTES;
        long length = Math.min((long) count * CLUSTER_BYTES, disk.size() - offset);
        ByteBuffer hashes = ClusterHashes.of(disk.data, disk.extents, offset, length);
        comparisons.add(new Comparison(++lastRequest, first, count));
        send(new Message.HashReq(
                lastRequest, disk.volume, offset / SECTOR_BYTES, ClusterHashes.CLUSTER_SECTORS, hashes));
    }

    /// Returns the data of the reply to the oldest comparison.
    private ByteBuffer awaitComparison() throws IOException {
        while (results.isEmpty()) {
            receive();
        }
        Comparison asked = comparisons.remove();
        Message.HashRes reply = results.remove();
        if (reply.reqId() != asked.request) {
            throw unexpectedMessage();
        }
        isSourceInUse = SourceReport.of(reply.differs(), asked.count).isInUse();
        return reply.differs();
    }

    /// Requests the state of a volume on the source host.
    private SourceReport query(Map.Entry<Integer, DirtyTrackingDisk> volume) throws IOException {
        if (volume.getValue().size() == 0) {
            return SourceReport.of(Message.NOTHING, 0);
        }
        requestComparison(Side.of(volume.getKey(), volume.getValue(), (_, _) -> {}), 0, 1);
        return SourceReport.of(awaitComparison(), 1);
    }

    /// Sends the clusters written since the previous call, and waits until all writes are durable on the source host.
    ///
    /// @return whether there were any
    boolean sendDirty() throws IOException {
        int before = lastRequest;
        for (var entry : disks.entrySet()) {
            entry.getValue().copyMarked(entry.getValue().written(), writerOf(entry.getKey()));
        }
        boolean any = lastRequest != before;
        SourceReport _ = query(disks.firstEntry());
        while (!writes.isEmpty()) {
            receive();
        }
        return any;
    }

    private DirtyTrackingDisk.Sink writerOf(int volume) {
        return (offset, length, data) -> {
            while (writes.size() >= Protocol.FAILBACK_WRITES_MAX || unansweredBytes.get() >= UNANSWERED_BYTES_MAX) {
                receive();
            }
            writes.put(++lastRequest, data.remaining());
            unansweredBytes.addAndGet(data.remaining());
            send(new Message.RemoteIoReq(
                    lastRequest, length / SECTOR_BYTES, volume, offset / SECTOR_BYTES, false, data));
        };
    }

    private void send(Message message) throws IOException {
        try (Deadline _ = new Deadline(Protocol.SILENCE_MAX.multipliedBy(2), this::disconnect)) {
            channel.write(message);
            channel.flush();
        }
    }

    /// Sends heartbeats, so that a slow disk on the hub does not make the agent time out.
    private void keepAlive() {
        try {
            while (!Time.await(ended, Protocol.HEARTBEAT)) {
                channel.write(new Message.Ack(0, 0));
                channel.flush();
            }
        } catch (IOException _) {
            // The copying thread reports the cause.
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// Sends the handover. If it is lost, the agent reconnects with an unknown generation, and its disks are
    /// compared.
    void handOver(Message.Handover handover) {
        try {
            send(handover);
        } catch (IOException e) {
            LOG.info("cannot send the handover to the agent: {}", e.getMessage());
        }
    }

    /// Handles the agent's next message. Points serve only as heartbeats here.
    private void receive() throws IOException {
        try (Deadline _ = new Deadline(Protocol.SILENCE_MAX, this::disconnect)) {
            switch (channel.read()) {
                case Message.Point _ -> {}
                case Message.HashRes reply when results.size() < comparisons.size() -> results.add(reply);
                case Message.RemoteIoRes reply
                when reply.ioStatus() != 0 ->
                    throw new IOException(
                            reply.ioStatus() == Protocol.ENOSPC
                                    ? "there is no space left on the source host. Free some space there"
                                    : "the agent cannot write to its volume %d: error %d. See its log"
                                            .formatted(reply.volumeId(), reply.ioStatus()));
                case Message.RemoteIoRes reply
                when writes.containsKey(reply.reqId()) -> unansweredBytes.addAndGet(-writes.remove(reply.reqId()));
                case Message.AgentShutdown _ -> throw new IOException("the agent has disconnected");
                default -> throw unexpectedMessage();
            }
        }
    }

    /// Closes the connection and waits for the failback to stop, so that a new connection can take over.
    void end() throws InterruptedException {
        disconnect();
        ended.await();
    }

    /// Signals that the failback has stopped.
    void ended() {
        ended.countDown();
    }

    private void disconnect() {
        Closer.closeQuietly(channel);
    }

    static IOException unexpectedMessage() {
        return new IOException("protocol error: unexpected message from the agent during a failback");
    }
}
