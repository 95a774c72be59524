package dev.lockstep.repagent.hub;

import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Brings the disks of an agent up to date with those on which the machine runs here: hashes tell
/// what differs, and what the guest writes meanwhile follows.
final class Homecoming {
    private static final int CLUSTER_BYTES = Protocol.CLUSTER_BYTES;

    private static final Logger LOG = LoggerFactory.getLogger(Homecoming.class);

    /// Clusters compared with one request.
    private static final int COMPARED = 256;

    /// Clusters sent with one: a MiB.
    private static final int SENT = 16;

    private final MessageChannel channel;
    private final List<WrittenDisk> disks;
    private final CountDownLatch ended = new CountDownLatch(1);
    private int lastRequest;
    private volatile long uncomparedBytes;

    /// @param disks by the volumes' numbers
    Homecoming(MessageChannel channel, List<WrittenDisk> disks) {
        this.channel = channel;
        this.disks = disks;
    }

    /// What is left to be compared or sent, at most.
    long leftBytes() {
        long written = disks.stream().mapToLong(disk -> disk.written().count()).sum();
        return uncomparedBytes + written * CLUSTER_BYTES;
    }

    /// Compares everything, and sends what differs.
    void compare() throws IOException {
        Thread.ofVirtual().name("heartbeat of a return").start(this::keepAlive);
        uncomparedBytes = disks.stream().mapToLong(WrittenDisk::size).sum();
        for (int volume = 0; volume < disks.size(); volume++) {
            long clusters = disks.get(volume).written().size();
            for (long at = 0; at < clusters; at += COMPARED) {
                compare(volume, at, Math.min(COMPARED, clusters - at));
                uncomparedBytes = Math.max(0, uncomparedBytes - COMPARED * (long) CLUSTER_BYTES);
            }
        }
        uncomparedBytes = 0;
    }

    private void compare(int volume, long first, long count) throws IOException {
        WrittenDisk disk = disks.get(volume);
        long offset = first * CLUSTER_BYTES;
        long _ = disk.written().clear(first, first + count);
        channel.write(new Message.HashReq(
                ++lastRequest,
                volume,
                offset / Protocol.SECTOR_BYTES,
                ClusterHashes.CLUSTER_SECTORS,
                ClusterHashes.of(new Gate(disk)::read, offset, Math.min(count * CLUSTER_BYTES, disk.size() - offset))));
        if (!(answer() instanceof Message.HashRes(var _, var _, ByteBuffer differs))) {
            throw outOfTurn();
        }
        for (int index = 0; index < count; index++) {
            int from = index;
            while (index < count && index - from < SENT && ClusterHashes.differs(differs, index)) {
                index++;
            }
            if (index > from) {
                send(volume, first + from, index - from);
                index--;
            }
        }
    }

    /// Sends what the guest has written since the last time.
    ///
    /// @return whether there was anything
    boolean follow() throws IOException {
        boolean any = false;
        for (int volume = 0; volume < disks.size(); volume++) {
            ClusterBitmap written = disks.get(volume).written();
            for (long at = written.nextSet(0); at < written.size(); at = written.nextSet(at + 1)) {
                long end = Math.min(written.nextClear(at), at + SENT);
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

    private void send(int volume, long cluster, int count) throws IOException {
        WrittenDisk disk = disks.get(volume);
        long offset = cluster * CLUSTER_BYTES;
        ByteBuffer data = ByteBuffer.allocate((int) Math.min((long) count * CLUSTER_BYTES, disk.size() - offset));
        new Gate(disk).read(offset, data);
        channel.write(new Message.RemoteIoReq(
                ++lastRequest,
                data.flip().remaining() / Protocol.SECTOR_BYTES,
                volume,
                offset / Protocol.SECTOR_BYTES,
                false,
                data));
        if (!(answer() instanceof Message.RemoteIoRes written)) {
            throw outOfTurn();
        }
        if (written.ioStatus() != 0) {
            throw new IOException(
                    "the agent cannot write to its volume %d: error %d".formatted(volume, written.ioStatus()));
        }
    }

    /// Lets the agent hear the hub, however long a disk here takes.
    private void keepAlive() {
        try {
            while (!ended.await(Protocol.HEARTBEAT.toMillis(), TimeUnit.MILLISECONDS)) {
                channel.write(new Message.Ack(0));
                channel.flush();
            }
        } catch (IOException _) {
            // Who compares says why.
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// Hears whether the agent is there.
    void ask() throws IOException {
        Gate first = new Gate(disks.getFirst());
        long length = Math.min(CLUSTER_BYTES, first.size());
        channel.write(new Message.HashReq(
                ++lastRequest, 0, 0, ClusterHashes.CLUSTER_SECTORS, ClusterHashes.of(first::read, 0, length)));
        Message _ = answer();
    }

    /// Ends it: the agent's disks are the newest. If the agent does not hear that, it learns so
    /// when it connects again, and is compared.
    void handOver(Message.Handover handover) {
        try {
            channel.write(handover);
            channel.flush();
        } catch (IOException e) {
            LOG.info("an agent did not hear that its machine is home: {}", e.getMessage());
        }
    }

    /// Points only tell that the agent is there, however long its disk takes.
    private Message answer() throws IOException {
        channel.flush();
        while (true) {
            try (Deadline _ = new Deadline(Protocol.SILENCE_MAX, this::hangUp)) {
                Message answer = channel.read();
                if (!(answer instanceof Message.Point)) {
                    return answer;
                }
            }
        }
    }

    /// Hangs up, and waits until nothing is sent any more: another connection takes its place.
    void end() throws InterruptedException {
        hangUp();
        ended.await();
    }

    /// Nothing is sent any more.
    void ended() {
        ended.countDown();
    }

    private void hangUp() {
        try {
            channel.close();
        } catch (IOException _) {
            // It is given up either way.
        }
    }

    private static IOException outOfTurn() {
        return new IOException("the agent said something that makes no sense during a return");
    }
}
