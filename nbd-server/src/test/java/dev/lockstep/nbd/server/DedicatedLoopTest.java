package dev.lockstep.nbd.server;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DedicatedThread;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/// Connections with [Exports.Scheduling#DEDICATED_LOOP].
class DedicatedLoopTest {
    private static final int SLOT_BYTES = 256 << 10;
    private static final int SLOTS = 16;

    private final Disk disk = new Disk();
    private final Export busy = new Export("busy", disk);
    private final Export other = new Export("other", new MemoryDevice(SLOT_BYTES));
    private final Random random = new Random(1);
    private final NbdServer server = NbdServer.start(new Exports() {
        @Override
        public Answer resolve(String name) {
            return Exports.of(busy, other).resolve(name);
        }

        @Override
        public List<Export> list() {
            return List.of();
        }

        @Override
        public Scheduling scheduling(Export export) {
            return Scheduling.DEDICATED_LOOP;
        }
    });

    /// Writes inline only on a dedicated thread. Such writes and flushes wait for `turn`.
    private static final class Disk extends FilterDevice {
        final Semaphore turn = new Semaphore(1);
        final AtomicInteger flushes = new AtomicInteger();
        volatile boolean dedicated;
        volatile boolean failsFlushes;

        Disk() {
            super(new MemoryDevice((long) SLOTS * SLOT_BYTES));
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            dedicated = DedicatedThread.isCurrent();
            if (dedicated) {
                awaitTurn();
                child.write(offset, source, WriteFlag.NONE);
            }
            return dedicated;
        }

        @Override
        public void flush() throws BlockException {
            flushes.incrementAndGet();
            boolean fails = failsFlushes;
            awaitTurn();
            if (fails) {
                throw new BlockException(BlockException.Kind.IO, "the flush failed");
            }
        }

        private void awaitTurn() {
            turn.acquireUninterruptibly();
            turn.release();
        }
    }

    @BeforeEach
    void listen() throws IOException {
        server.listen(Address.loopback());
    }

    @AfterEach
    void close() {
        disk.turn.release();
        server.closeNow();
    }

    @Test
    void no_request_is_lost_while_connections_move_and_loops_are_reused() throws Exception {
        for (int connection = 0; connection < 20; connection++) {
            try (RemoteDevice client = connect(busy)) {
                makeBusy(client);
            }
        }
        assertEquals(List.of(), server.complaints());
    }

    @Test
    void an_idle_connection_returns_to_the_shared_loop() throws Exception {
        try (RemoteDevice client = connect(busy)) {
            makeBusy(client);

            await().atMost(Duration.ofMinutes(1))
                    .pollInterval(Duration.ofMillis(500))
                    .until(() -> {
                        client.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
                        return !disk.dedicated;
                    });

            makeBusy(client);
        }
    }

    @Test
    void a_hung_loop_delays_neither_other_clients_nor_hanging_up() throws Exception {
        try (RemoteDevice stuck = connect(busy)) {
            makeBusy(stuck);
            disk.turn.acquire();
            Pending write = stuck.startWrite(0, ByteBuffer.allocate(512), WriteFlag.NONE);
            await().until(disk.turn::hasQueuedThreads);

            try (RemoteDevice healthy = connect(other)) {
                healthy.write(0, ByteBuffer.allocate(512), WriteFlag.DURABLE);
            }
            server.closeConnections(other);
            server.hangUp();

            disk.turn.release();
            try {
                write.await();
            } catch (BlockException _) {
                // The reply races with the end of the connection.
            }
            await().until(() -> server.connections().isEmpty());
        }
    }

    @Test
    void flushes_that_arrive_during_a_flush_share_the_next_one_and_its_failure() throws Exception {
        try (RemoteDevice client = connect(busy)) {
            disk.turn.acquire();
            Pending first = client.startFlush();
            await().until(disk.turn::hasQueuedThreads);
            List<Pending> later = List.of(client.startFlush(), client.startFlush(), client.startFlush());
            // Requests are decoded in order, and a write does not wait for a flush.
            client.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
            disk.failsFlushes = true;

            disk.turn.release();

            first.await();
            later.forEach(flush -> assertThrows(BlockException.class, flush::await));
            assertEquals(2, disk.flushes.get());
        }
    }

    private RemoteDevice connect(Export export) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(server.uri(export)));
    }

    /// Sends queues of writes and flushes until the connection has moved, and reads each write back.
    private void makeBusy(RemoteDevice client) throws BlockException {
        disk.dedicated = false;
        for (int round = 0; !disk.dedicated; round++) {
            assertTrue(round < 4 * LoopAffinity.BUSY_REQUESTS / SLOTS, "the connection has not moved");
            List<ByteBuffer> written = new ArrayList<>();
            List<Pending> requests = new ArrayList<>();
            for (long slot = 0; slot < SLOTS; slot++) {
                byte[] bytes = new byte[1 + random.nextInt(random.nextInt(4) == 0 ? SLOT_BYTES : 4096)];
                random.nextBytes(bytes);
                written.add(ByteBuffer.wrap(bytes));
                requests.add(client.startWrite(slot * SLOT_BYTES, written.getLast(), WriteFlag.NONE));
                if (random.nextInt(4) == 0) {
                    requests.add(client.startFlush());
                }
            }
            for (Pending request : requests) {
                request.await();
            }
            for (int slot = 0; slot < SLOTS; slot++) {
                ByteBuffer read = ByteBuffer.allocate(written.get(slot).remaining());
                client.read((long) slot * SLOT_BYTES, read);
                assertEquals(written.get(slot), read.flip());
            }
        }
    }
}
