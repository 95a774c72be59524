package dev.lockstep.repagent.hub;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.runtime.Time;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Objects;
import java.util.SortedMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Copies the disks of a recovered machine back to its source host. It first sends the clusters whose hashes
/// differ, and then the writes that the guest keeps making on the hub.
final class Failback {
    private static final int CLUSTER_BYTES = Protocol.CLUSTER_BYTES;

    private static final Logger LOG = LoggerFactory.getLogger(Failback.class);

    /// The clusters compared in one request.
    private static final int COMPARED = 256;

    /// The most clusters of data in one request: 1 MiB.
    private static final int SENT = 16;

    /// How long the disks must be unused before the handover. A guest may just be restarting.
    private static final int IDLE_SECONDS = 5;

    /// The most clusters that one request zeroes.
    private static final int ZEROED = Protocol.DATA_BYTES_MAX / CLUSTER_BYTES;

    private final MessageChannel channel;
    private final SortedMap<Integer, DirtyTrackingDisk> disks;
    private final boolean isSameLayout;
    private final CountDownLatch ended = new CountDownLatch(1);
    private int lastRequest;
    private volatile long uncomparedBytes;

    /// Creates a failback over a connection whose handshake is complete.
    ///
    /// @param disks the recovered disks, by volume number
    /// @param isSameLayout whether the agent has exactly these volumes, with the same sizes
    Failback(MessageChannel channel, SortedMap<Integer, DirtyTrackingDisk> disks, boolean isSameLayout) {
        this.isSameLayout = isSameLayout;
        this.channel = channel;
        this.disks = disks;
    }

    /// Returns an upper bound for the amount still to be compared or sent.
    long leftBytes() {
        long written = disks.values().stream()
                .mapToLong(disk -> disk.written().count())
                .sum();
        return uncomparedBytes + written * CLUSTER_BYTES;
    }

    boolean isSameLayout() {
        return isSameLayout;
    }

    /// Copies the differences and then the guest's writes, until the disks have been unused for [#IDLE_SECONDS].
    ///
    /// @param hasClients whether an NBD client is connected to one of the disks
    void runUntilIdle(BooleanSupplier hasClients) throws IOException {
        compare();
        int idleSeconds = 0;
        while (idleSeconds < IDLE_SECONDS) {
            idleSeconds = sendDirty() || hasClients.getAsBoolean() ? 0 : idleSeconds + 1;
            ping();
            LockSupport.parkNanos(TimeUnit.SECONDS.toNanos(1));
        }
    }

    /// Compares all disks and sends the clusters that differ.
    private void compare() throws IOException {
        Thread.ofVirtual().name("failback-heartbeat").start(this::keepAlive);
        uncomparedBytes =
                disks.values().stream().mapToLong(DirtyTrackingDisk::size).sum();
        for (int volume : disks.keySet()) {
            long clusters = disk(volume).written().size();
            for (long at = 0; at < clusters; ) {
                long done = compare(volume, at, Math.min(COMPARED, clusters - at));
                uncomparedBytes = Math.max(0, uncomparedBytes - done * CLUSTER_BYTES);
                at += done;
            }
        }
        uncomparedBytes = 0;
    }

    /// Compares clusters and sends those that differ.
    ///
    /// @return `count`, plus the number of following clusters that are holes on both hosts
    private long compare(int volume, long first, long count) throws IOException {
        DirtyTrackingDisk disk = disk(volume);
        Gate gate = new Gate(disk);
        long offset = first * CLUSTER_BYTES;
        long _ = disk.written().clear(first, first + count);
        channel.write(new Message.HashReq(
                ++lastRequest,
                volume,
                offset / SECTOR_BYTES,
                ClusterHashes.CLUSTER_SECTORS,
                ClusterHashes.of(
                        gate::read, gate::extents, offset, Math.min(count * CLUSTER_BYTES, disk.size() - offset))));
        if (!(awaitReply() instanceof Message.HashRes(var _, var _, ByteBuffer differs))) {
            throw unexpectedMessage();
        }
        for (int index = 0; index < count; index++) {
            int from = index;
            while (index < count && index - from < ZEROED && ClusterHashes.differs(differs, index)) {
                index++;
            }
            if (index > from) {
                send(volume, first + from, index - from);
                index--;
            }
        }
        long end = Math.min(disk.size(), offset + count * CLUSTER_BYTES);
        long zeroThere = Math.min(disk.size() - end, ClusterHashes.zeroBytesAfter(differs, count));
        return count + new ExtentCursor(gate::extents, end + zeroThere).zeroBytes(end) / CLUSTER_BYTES;
    }

    /// Sends the clusters written since the previous call.
    ///
    /// @return whether there were any
    boolean sendDirty() throws IOException {
        boolean any = false;
        for (int volume : disks.keySet()) {
            ClusterBitmap written = disk(volume).written();
            for (long at = written.nextSet(0); at < written.size(); at = written.nextSet(at + 1)) {
                long end = at + 1;
                while (end < Math.min(written.size(), at + ZEROED) && written.get(end)) {
                    end++;
                }
                long _ = written.clear(at, end);
                boolean isSent = false;
                try {
                    send(volume, at, (int) (end - at));
                    isSent = true;
                } finally {
                    if (!isSent) {
                        long _ = written.set(at, end);
                    }
                }
                any = true;
            }
        }
        return any;
    }

    /// Sends up to [#ZEROED] clusters. Zeroes are sent without data.
    private void send(int volume, long cluster, int count) throws IOException {
        Gate disk = new Gate(disk(volume));
        long end = Math.min(disk.size(), (cluster + count) * CLUSTER_BYTES);
        ExtentCursor extents = new ExtentCursor(disk::extents, end);
        for (long at = cluster * CLUSTER_BYTES; at < end; ) {
            int length = (int) (extents.zeroBytes(at) / CLUSTER_BYTES * CLUSTER_BYTES);
            ByteBuffer data = Message.NOTHING;
            if (length == 0) {
                length = (int) Math.min(SENT * (long) CLUSTER_BYTES, end - at);
                data = ByteBuffer.allocate(length);
                disk.read(at, data.duplicate());
            }
            write(volume, at, length, Zeroes.fill(data) ? Message.NOTHING : data);
            at += length;
        }
    }

    private void write(int volume, long offset, int length, ByteBuffer data) throws IOException {
        channel.write(new Message.RemoteIoReq(
                ++lastRequest, length / SECTOR_BYTES, volume, offset / SECTOR_BYTES, false, data));
        if (!(awaitReply() instanceof Message.RemoteIoRes written)) {
            throw unexpectedMessage();
        }
        if (written.ioStatus() != 0) {
            throw new IOException(
                    "the agent cannot write to its volume %d: error %d".formatted(volume, written.ioStatus()));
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

    /// Checks that the agent is still responding.
    private void ping() throws IOException {
        Gate first = new Gate(disk(disks.firstKey()));
        long length = Math.min(CLUSTER_BYTES, first.size());
        channel.write(new Message.HashReq(
                ++lastRequest,
                disks.firstKey(),
                0,
                ClusterHashes.CLUSTER_SECTORS,
                ClusterHashes.of(first::read, first::extents, 0, length)));
        Message _ = awaitReply();
    }

    /// Sends the handover. If it is lost, the agent reconnects with an unknown generation, and its disks are
    /// compared.
    void handOver(Message.Handover handover) {
        try {
            channel.write(handover);
            channel.flush();
        } catch (IOException e) {
            LOG.info("cannot send the handover to the agent: {}", e.getMessage());
        }
    }

    /// Waits for the next reply. Points serve only as heartbeats here.
    private Message awaitReply() throws IOException {
        channel.flush();
        while (true) {
            try (Deadline _ = new Deadline(Protocol.SILENCE_MAX, this::disconnect)) {
                Message awaitReply = channel.read();
                if (!(awaitReply instanceof Message.Point)) {
                    return awaitReply;
                }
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

    private DirtyTrackingDisk disk(int volume) {
        return Objects.requireNonNull(disks.get(volume));
    }

    private void disconnect() {
        try {
            channel.close();
        } catch (IOException _) {
            // The connection is being abandoned anyway.
        }
    }

    private static IOException unexpectedMessage() {
        return new IOException("protocol error: unexpected message from the agent during a failback");
    }
}
