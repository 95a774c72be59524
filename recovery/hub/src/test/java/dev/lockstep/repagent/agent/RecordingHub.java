package dev.lockstep.repagent.agent;

import dev.lockstep.nbd.Address;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.Ack;
import dev.lockstep.repagent.Message.HashReq;
import dev.lockstep.repagent.Message.HashRes;
import dev.lockstep.repagent.Message.Hello;
import dev.lockstep.repagent.Message.Mark;
import dev.lockstep.repagent.Message.Point;
import dev.lockstep.repagent.Message.ProtectedWrite;
import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.Message.RemoteIoReq;
import dev.lockstep.repagent.Message.RemoteIoRes;
import dev.lockstep.repagent.Message.ReportVmVolumes;
import dev.lockstep.repagent.Message.StaleReq;
import dev.lockstep.repagent.Message.StaleRes;
import dev.lockstep.repagent.Message.StartProtect;
import dev.lockstep.repagent.Message.Welcome;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.ServerSocketChannel;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// A minimal hub that applies the agent's messages and checks every exact point. At random it disconnects, loses
/// unacknowledged writes, or stalls.
final class RecordingHub implements Closeable {
    private static final int CLUSTER_SECTORS = 128;
    private static final int ID_BASE = 40;

    private final ServerSocketChannel server;
    private final GuestHistory history;
    private final Random random;
    private final Fault fault;
    private final int[][] replica;
    private final Map<Integer, Range> asked = new HashMap<>();
    private int[][] durable;
    private UUID generation = new UUID(1, 1);
    private long received;
    private long confirmed;
    private int requests;
    private long lastExactMillis;
    private @Nullable ProtectedWrite held;
    volatile int[][] lastExact = {};
    private volatile @Nullable Throwable failure;
    final AtomicInteger exactPoints = new AtomicInteger();
    final AtomicInteger connections = new AtomicInteger();
    final AtomicInteger equalClusters = new AtomicInteger();

    /// A deliberate bug, to show that the test detects it.
    enum Fault {
        NONE,
        /// Replies to reads are applied before earlier writes.
        ANSWERS_OVERTAKE
    }

    RecordingHub(Address address, GuestHistory history, Random random, int[][] empty, Fault fault) throws IOException {
        this.history = history;
        this.random = random;
        this.fault = fault;
        replica = empty;
        durable = copy(empty);
        server = address.openServerSocket();
        server.bind(address.socketAddress());
        Thread.ofVirtual().name("hub").start(this::run);
    }

    private static int[][] copy(int[][] disks) {
        int[][] copy = new int[disks.length][];
        for (int i = 0; i < disks.length; i++) {
            copy[i] = disks[i].clone();
        }
        return copy;
    }

    /// Whether the last exact point was the final state.
    boolean hasFinalState() {
        Throwable cause = failure;
        if (cause != null) {
            throw new AssertionError(cause);
        }
        return history.isEnd(lastExact);
    }

    @Override
    public String toString() {
        return "a hub with %d exact points after %d connections, which waits for %s, where %s"
                .formatted(exactPoints.get(), connections.get(), asked, history.difference(lastExact));
    }

    private void run() {
        while (server.isOpen() && failure == null) {
            try (MessageChannel channel = new MessageChannel(server.accept())) {
                int _ = connections.incrementAndGet();
                serve(channel);
            } catch (IOException _) {
                // The connection was closed.
            } catch (Throwable e) {
                failure = e;
            }
        }
    }

    private void serve(MessageChannel channel) throws IOException, InterruptedException {
        asked.clear();
        held = null;
        Hello hello = (Hello) channel.read();
        if (!hello.generation().equals(generation)) {
            generation = new UUID(random.nextLong(), random.nextLong());
        }
        store();
        send(channel, new Welcome(Protocol.VERSION, generation, confirmed, false, 0, 0));
        List<Message.Volume> volumes = ((ReportVmVolumes) channel.read()).volumes();
        if (volumes.size() < replica.length) {
            throw new IOException("a recovery point must cover all disks");
        }
        for (Message.Volume volume : volumes) {
            send(channel, new StartProtect(id(volume.name()), volume.name()));
        }
        send(channel, new StaleReq());
        while (true) {
            receive(channel, channel.read());
            if (random.nextInt(10) == 0) {
                store();
                send(channel, new Ack(confirmed, lastExactMillis));
            }
            if (random.nextInt(60) == 0) {
                history.awaitSteps(random.nextInt(60));
            }
            if (random.nextInt(500) == 0) {
                throw new IOException("it hangs up");
            }
            if (random.nextInt(1000) == 0) {
                for (int i = 0; i < replica.length; i++) {
                    replica[i] = durable[i].clone();
                }
                received = confirmed;
                throw new IOException("it loses power");
            }
        }
    }

    private void store() {
        durable = copy(replica);
        confirmed = received;
    }

    private static long id(String volume) {
        return (long) ID_BASE + Integer.parseInt(volume.substring(1));
    }

    private static void send(MessageChannel channel, Message message) throws IOException {
        channel.write(message);
        channel.flush();
    }

    private void receive(MessageChannel channel, Message message) throws IOException {
        switch (message) {
            case ProtectedWrite write when fault == Fault.ANSWERS_OVERTAKE && held == null -> held = write;
            case ProtectedWrite write -> write(write);
            case RemoteIoRes answer -> {
                Range range = asked.remove(answer.reqId());
                if (answer.ioStatus() == 0 && range != null) {
                    apply(range.volumeId(), range.offsetSectors(), range.sizeSectors(), answer.data());
                }
                received = Math.max(received, answer.sequence());
                markIfDone(channel);
            }
            case StaleRes stale -> {
                for (Range range : stale.ranges()) {
                    ask(channel, range);
                }
                markIfDone(channel);
            }
            case HashRes compared -> readDiffering(channel, compared);
            case Point point -> point(channel, point);
            case Message.AgentShutdown _ -> throw new IOException("the agent has ended");
            default -> throw new AssertionError("unexpected message from an agent: " + message);
        }
        if (held != null && !(message instanceof ProtectedWrite)) {
            write(held);
            held = null;
        }
    }

    private void write(ProtectedWrite write) {
        if (write.sequence() <= received) {
            throw new AssertionError("number %d came twice".formatted(write.sequence()));
        }
        if (write.status() == 0) {
            apply(write.volumeId(), write.offsetSectors(), write.sizeSectors(), write.data());
        }
        received = write.sequence();
    }

    private void apply(long volume, long offset, long count, ByteBuffer data) {
        int[] sectors = replica[(int) volume - ID_BASE];
        data.order(ByteOrder.BIG_ENDIAN);
        for (int i = 0; i < count; i++) {
            long tag = data.hasRemaining() ? data.getLong(data.position() + i * 512) : 0;
            sectors[(int) offset + i] = (int) tag;
        }
    }

    private void ask(MessageChannel channel, Range range) throws IOException {
        int step = CLUSTER_SECTORS * (1 + random.nextInt(16));
        for (long done = 0; done < range.sizeSectors(); done += step) {
            int count = (int) Math.min(step, range.sizeSectors() - done);
            long offset = range.offsetSectors() + done;
            int id = ++requests;
            asked.put(id, new Range(range.volumeId(), offset, count, range.suspect()));
            if (range.suspect()) {
                ByteBuffer hashes = hashes(range.volumeId(), (int) offset, count);
                channel.write(new HashReq(id, range.volumeId(), offset, CLUSTER_SECTORS, hashes));
            } else {
                channel.write(new RemoteIoReq(id, count, range.volumeId(), offset, true, Message.NOTHING));
            }
        }
        channel.flush();
    }

    private ByteBuffer hashes(long volume, int offset, int count) {
        ByteBuffer hashes = ByteBuffer.allocate(Math.ceilDiv(count, CLUSTER_SECTORS) * Protocol.HASH_BYTES);
        for (int at = offset; at < offset + count; at += CLUSTER_SECTORS) {
            int length = Math.min(CLUSTER_SECTORS, offset + count - at);
            ByteBuffer cluster = ByteBuffer.allocate(length * 512);
            for (int i = 0; i < length; i++) {
                fill(cluster, replica[(int) volume - ID_BASE][at + i]);
            }
            try {
                byte[] hash = MessageDigest.getInstance("SHA-256").digest(cluster.array());
                hashes.put(hash, 0, Protocol.HASH_BYTES);
            } catch (NoSuchAlgorithmException e) {
                throw new IllegalStateException(e);
            }
        }
        return hashes.flip();
    }

    /// Appends one sector filled with a tag.
    static void fill(ByteBuffer to, long tag) {
        for (int i = 0; i < 512; i += Long.BYTES) {
            to.putLong(tag);
        }
    }

    private void readDiffering(MessageChannel channel, HashRes compared) throws IOException {
        Range range = asked.remove(compared.reqId());
        if (range == null) {
            throw new AssertionError("unrequested range " + compared);
        }
        BitSet differs = BitSet.valueOf(compared.differs());
        for (int i = 0; (long) i * CLUSTER_SECTORS < range.sizeSectors(); i++) {
            long done = (long) i * CLUSTER_SECTORS;
            if (differs.get(i)) {
                long count = Math.min(CLUSTER_SECTORS, range.sizeSectors() - done);
                ask(channel, new Range(range.volumeId(), range.offsetSectors() + done, count, false));
            } else {
                int _ = equalClusters.incrementAndGet();
            }
        }
        markIfDone(channel);
    }

    private void markIfDone(MessageChannel channel) throws IOException {
        if (asked.isEmpty()) {
            send(channel, new Mark(false, "asked", false));
        }
    }

    private void point(MessageChannel channel, Point point) throws IOException {
        if (point.exact()) {
            history.check(replica);
            int _ = exactPoints.incrementAndGet();
            lastExact = copy(replica);
            lastExactMillis = point.timeMillis();
        }
        if (!point.name().isEmpty() && asked.isEmpty()) {
            send(channel, point.staleBytes() > 0 ? new StaleReq() : new Mark(false, "asked", false));
        }
    }

    @Override
    public void close() throws IOException {
        server.close();
    }
}
