package dev.lockstep.repagent.agent;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.Wire;
import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.ByteChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// One test measures the heap.
@Isolated
class SessionTest {
    @TempDir
    private Path directory;

    /// A hub that disconnects during a write, which is slow to fail.
    private static final class SlowFailingChannel implements ByteChannel {
        private final CountDownLatch sending = new CountDownLatch(1);
        private final CountDownLatch sessionEnded = new CountDownLatch(1);
        private final CountDownLatch sent = new CountDownLatch(1);
        private volatile boolean outlived;

        @Override
        public int read(ByteBuffer target) throws IOException {
            try {
                sending.await();
            } catch (InterruptedException e) {
                throw new IOException(e);
            }
            return -1;
        }

        @Override
        public int write(ByteBuffer source) throws IOException {
            sending.countDown();
            long end = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(200);
            while (!outlived && System.nanoTime() < end) {
                try {
                    outlived = sessionEnded.await(end - System.nanoTime(), TimeUnit.NANOSECONDS);
                } catch (InterruptedException _) {
                    // The write continues.
                }
            }
            sent.countDown();
            throw new IOException("the hub hung up");
        }

        @Override
        public boolean isOpen() {
            return true;
        }

        @Override
        public void close() {
            // The writer notices by itself.
        }
    }

    /// A surviving sender would take messages meant for the next session.
    @Test
    void the_sender_stops_before_a_session_ends() throws InterruptedException {
        InstantSource clock = InstantSource.system();
        SendQueue outgoing = new SendQueue(clock, SendQueue.LIMIT_BYTES);
        ResyncRounds rounds = new ResyncRounds(List.of(), outgoing);
        SlowFailingChannel hub = new SlowFailingChannel();
        HubSession session =
                new HubSession(new MessageChannel(hub), List.of(), outgoing, rounds, new GuestFence(() -> false), null);
        outgoing.open();
        outgoing.point("", false);
        assertThrows(IOException.class, session::run);
        hub.sessionEnded.countDown();
        hub.sent.await();
        assertFalse(hub.outlived);
    }

    /// A hub that requests the history of volumes with long names, and then disconnects.
    private static final class RepeatingHub implements ByteChannel {
        private final ByteBuffer request = ByteBuffer.allocate(2 << 20).order(ByteOrder.LITTLE_ENDIAN);
        private int left = 128;
        private long heapBytesAtEnd;

        RepeatingHub() {
            MessageChannel.encode(new Message.HistoryReq("v".repeat(1 << 20), 0), request);
            request.flip();
        }

        @Override
        public int read(ByteBuffer target) {
            if (!request.hasRemaining() && --left == 0) {
                heapBytesAtEnd = heapBytes();
                return -1;
            }
            int at = request.hasRemaining() ? request.position() : 0;
            int count = Math.min(request.limit() - at, target.remaining());
            target.put(request.slice(at, count));
            request.position(at + count);
            return count;
        }

        @Override
        public int write(ByteBuffer source) {
            int count = source.remaining();
            source.position(source.limit());
            return count;
        }

        @Override
        public boolean isOpen() {
            return true;
        }

        @Override
        public void close() {
            // It has no resources.
        }
    }

    private static long heapBytes() {
        System.gc();
        return Runtime.getRuntime().totalMemory() - Runtime.getRuntime().freeMemory();
    }

    @Slow
    @Test
    void the_requests_of_a_handshake_do_not_accumulate() {
        SendQueue outgoing = new SendQueue(InstantSource.system(), SendQueue.LIMIT_BYTES);
        ResyncRounds rounds = new ResyncRounds(List.of(), outgoing);
        RepeatingHub hub = new RepeatingHub();
        HubSession session =
                new HubSession(new MessageChannel(hub), List.of(), outgoing, rounds, new GuestFence(() -> false), null);
        long before = heapBytes();
        assertThrows(EOFException.class, () -> session.handshake("vm1", 1));
        assertTrue(hub.heapBytesAtEnd - before < 64 << 20, hub.heapBytesAtEnd - before + " bytes more");
    }

    /// Reading a bad sector can take half a minute.
    @Test
    void a_hub_is_not_silent_while_a_disk_is_read_for_it() throws IOException {
        Wire hub = new Wire();
        try (MessageChannel sent = new MessageChannel(hub)) {
            sent.write(new Message.RemoteIoReq(1, 128, 0, 0, true, Message.NOTHING));
            sent.flush();
        }
        AtomicReference<HubSession> session = new AtomicReference<>();
        List<Boolean> silent = new ArrayList<>();
        FilterDevice disk = new FilterDevice(new Gate(new MemoryDevice(Protocol.CLUSTER_BYTES))) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                silent.add(session.get().isSilentFor(Duration.ZERO));
                super.read(offset, target);
            }
        };
        InstantSource clock = InstantSource.system();
        SendQueue outgoing = new SendQueue(clock, SendQueue.LIMIT_BYTES);
        List<Volume> volumes = List.of(new Volume("V1", new Gate(disk), directory.resolve("log"), () -> {}));
        ResyncRounds rounds = new ResyncRounds(volumes, outgoing);
        session.set(new HubSession(
                new MessageChannel(hub.readBack()), volumes, outgoing, rounds, new GuestFence(() -> false), null));
        assertThrows(IOException.class, session.get()::run);
        assertEquals(List.of(false), silent);
        assertTrue(session.get().isSilentFor(Duration.ZERO));
    }
}
