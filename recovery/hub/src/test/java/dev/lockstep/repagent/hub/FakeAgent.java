package dev.lockstep.repagent.hub;

import dev.lockstep.block.Extent;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.admission.ClusterHashes;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.atomic.LongAdder;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// A scripted agent with disks in memory.
final class FakeAgent implements Closeable {
    static final UUID NO_ID = new UUID(0, 0);
    private static final int CLUSTER = Protocol.CLUSTER_BYTES;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private final MessageChannel channel;
    private final byte[][] disks;

    /// The stale clusters of each disk.
    private final BitSet[] stale;

    private final boolean suspects;

    /// Guards all state, and the order of the messages.
    private final ReentrantLock lock = new ReentrantLock();

    private final UUID generation;
    private long sequence;
    private volatile long acknowledged;
    private final LongAdder readBytes = new LongAdder();
    private final LongAdder writtenBytes = new LongAdder();
    private volatile @Nullable UUID handover;
    private volatile @Nullable String refusal;

    private FakeAgent(MessageChannel channel, Message.Welcome welcome, byte[][] disks, boolean suspects) {
        this.channel = channel;
        this.generation = welcome.generation();
        this.sequence = welcome.sequence();
        this.acknowledged = welcome.sequence();
        this.disks = disks;
        this.suspects = suspects;
        this.stale = new BitSet[disks.length];
        Arrays.setAll(stale, _ -> new BitSet());
    }

    /// Connects. If the hub assigns a new generation, everything is stale.
    ///
    /// @throws IOException with the hub's reason if the agent is rejected
    static FakeAgent connect(Address hub, String machine, UUID known, boolean suspects, byte[]... disks)
            throws IOException {
        MessageChannel channel = new MessageChannel(Dialer.DEFAULT.connect(hub, TIMEOUT));
        channel.write(new Message.Hello(Protocol.VERSION, known, 0, machine, 0));
        channel.flush();
        Message answer = channel.read();
        if (!(answer instanceof Message.Welcome welcome)) {
            channel.close();
            throw new IOException(answer instanceof Message.Refused(String reason, var _) ? reason : answer.toString());
        }
        List<Message.Volume> volumes = new ArrayList<>();
        for (byte[] disk : disks) {
            volumes.add(new Message.Volume("V" + volumes.size(), disk.length / 512));
        }
        channel.write(new Message.ReportVmVolumes(volumes));
        channel.flush();
        FakeAgent agent = new FakeAgent(channel, welcome, disks, suspects);
        if (suspects || !welcome.generation().equals(known)) {
            for (int volume = 0; volume < disks.length; volume++) {
                agent.stale[volume].set(0, Math.ceilDiv(disks[volume].length, CLUSTER));
            }
        }
        Thread.ofVirtual().start(agent::listen);
        return agent;
    }

    UUID generation() {
        return generation;
    }

    /// Returns the bytes that the hub has read.
    long readBytes() {
        return readBytes.sum();
    }

    /// Returns the bytes that the hub has written.
    long writtenBytes() {
        return writtenBytes.sum();
    }

    /// Returns the generation from the handover, or null.
    @Nullable
    UUID handover() {
        return handover;
    }

    long acknowledged() {
        return acknowledged;
    }

    long sequence() {
        return sequence;
    }

    /// Returns why the hub closed the connection, or null.
    @Nullable
    String refusal() {
        return refusal;
    }

    /// Sends a guest's write.
    void write(int volume, int offset, byte... data) throws IOException {
        lock.lock();
        try {
            System.arraycopy(data, 0, disks[volume], offset, data.length);
            send(new Message.ProtectedWrite(
                    volume, offset / 512, data.length / 512, 0, ++sequence, ByteBuffer.wrap(data.clone())));
        } finally {
            lock.unlock();
        }
    }

    /// Reports a failed write.
    void fail(int volume) throws IOException {
        lock.lock();
        try {
            send(new Message.ProtectedWrite(volume, 0, 1, 5, ++sequence, Message.NOTHING));
        } finally {
            lock.unlock();
        }
    }

    /// Sends a point, which is exact if nothing is stale.
    void point(Instant time, String name) throws IOException {
        lock.lock();
        try {
            long staleBytes =
                    Arrays.stream(stale).mapToLong(BitSet::cardinality).sum() * CLUSTER;
            send(new Message.Point(sequence, time.toEpochMilli(), staleBytes == 0, false, staleBytes, 0, 0, name, 0));
        } finally {
            lock.unlock();
        }
    }

    boolean isInSync() {
        lock.lock();
        try {
            return Arrays.stream(stale).allMatch(BitSet::isEmpty);
        } finally {
            lock.unlock();
        }
    }

    void send(Message message) throws IOException {
        channel.write(message);
        channel.flush();
    }

    private void listen() {
        try {
            while (true) {
                Message message = channel.read();
                lock.lock();
                try {
                    answer(message);
                } finally {
                    lock.unlock();
                }
            }
        } catch (IOException e) {
            refusal = refusal == null ? e.getMessage() : refusal;
        }
    }

    private void answer(Message message) throws IOException {
        switch (message) {
            case Message.Ack ack -> acknowledged = ack.sequence();
            case Message.StaleReq _ -> send(new Message.StaleRes(ranges()));
            case Message.RemoteIoReq written
            when !written.isRead() -> {
                int length = written.sizeSectors() * 512;
                byte[] data = new byte[length];
                written.data().get(data, 0, written.data().remaining());
                System.arraycopy(data, 0, disks[(int) written.volumeId()], (int) written.offsetSectors() * 512, length);
                writtenBytes.add(length);
                send(new Message.RemoteIoRes(written.reqId(), 0, written.volumeId(), 0, Message.NOTHING));
            }
            case Message.Handover(UUID fresh) -> handover = fresh;
            case Message.RemoteIoReq read -> {
                int volume = (int) read.volumeId();
                int from = (int) read.offsetSectors() * 512;
                int to = from + read.sizeSectors() * 512;
                stale[volume].clear(from / CLUSTER, Math.ceilDiv(to, CLUSTER));
                readBytes.add(to - from);
                byte[] data = Arrays.copyOfRange(disks[volume], from, to);
                send(new Message.RemoteIoRes(read.reqId(), 0, volume, ++sequence, ByteBuffer.wrap(data)));
            }
            case Message.HashReq compared -> send(compare(compared));
            case Message.Mark mark -> point(Instant.now(), mark.name());
            case Message.Refused(String reason, var _) -> refusal = reason;
            default -> {}
        }
    }

    private Message.HashRes compare(Message.HashReq asked) throws IOException {
        int volume = (int) asked.volumeId();
        int from = (int) asked.offsetSectors() * 512;
        int count = asked.hashes().remaining() / Protocol.HASH_BYTES;
        int length = Math.min(count * CLUSTER, disks[volume].length - from);
        ByteBuffer ours = ClusterHashes.of(
                (offset, target) -> target.put(disks[volume], (int) offset, target.remaining()),
                (offset, bytes) -> List.of(Extent.of(offset, bytes, Extent.Kind.DATA)),
                from,
                length);
        byte[] differs = new byte[Math.ceilDiv(count, 8)];
        for (int index = 0; index < count; index++) {
            int at = index * Protocol.HASH_BYTES;
            if (ours.slice(at, Protocol.HASH_BYTES).equals(asked.hashes().slice(at, Protocol.HASH_BYTES))) {
                stale[volume].clear(from / CLUSTER + index);
            } else {
                differs[index / 8] |= (byte) (1 << index % 8);
            }
        }
        return new Message.HashRes(asked.reqId(), volume, ByteBuffer.wrap(differs));
    }

    private List<Message.Range> ranges() {
        List<Message.Range> ranges = new ArrayList<>();
        for (int volume = 0; volume < disks.length; volume++) {
            int from = stale[volume].nextSetBit(0);
            while (from >= 0) {
                int to = stale[volume].nextClearBit(from);
                int bytes = Math.min(to * CLUSTER, disks[volume].length) - from * CLUSTER;
                ranges.add(new Message.Range(volume, (long) from * CLUSTER / 512, bytes / 512, suspects));
                from = stale[volume].nextSetBit(to);
            }
        }
        return ranges;
    }

    @Override
    public void close() throws IOException {
        channel.close();
    }
}
