package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.FakeServer.Received;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the mode in which threads that await replies read them from the socket, for themselves and for each other.
@NeedsPeers
class WaitersReadTest {
    private static final int THREADS = 6;
    private static final int SHARE = 1 << 20;
    private static final int ROUNDS = 300;

    @TempDir
    Path directory;

    /// Platform threads take turns reading; virtual threads are woken by the current reader.
    @Test
    void every_thread_on_a_shared_connection_gets_its_own_reply() throws Exception {
        long seed = Seeds.get();
        System.out.println("WaitersReadTest: seed " + seed);
        ConcurrentLinkedQueue<Throwable> failures = new ConcurrentLinkedQueue<>();
        try (PeerServer server = PeerServer.nbdkit(directory, "memory", THREADS + "M");
                RemoteDevice device = RemoteDevice.open(server.options().withWaitersRead())) {
            List<Thread> threads = new ArrayList<>();
            for (int i = 0; i < THREADS; i++) {
                int number = i;
                Thread.Builder builder = i % 3 == 2 ? Thread.ofVirtual() : Thread.ofPlatform();
                Runnable work = () -> writeRandomData(device, number, new Random(seed + number), failures);
                threads.add(builder.start(work));
            }
            for (Thread thread : threads) {
                thread.join();
            }
        }
        assertEquals(List.of(), List.copyOf(failures));
    }

    /// Writes and reads back a private range of the disk; half of the requests are large.
    private static void writeRandomData(
            RemoteDevice device, int number, Random random, ConcurrentLinkedQueue<Throwable> failures) {
        try {
            for (int round = 0; round < ROUNDS; round++) {
                byte[] bytes = new byte[512 << (random.nextBoolean() ? 8 : random.nextInt(4))];
                random.nextBytes(bytes);
                long offset = (long) number * SHARE + random.nextInt(SHARE - bytes.length);
                ByteBuffer buffer =
                        ByteBuffer.allocateDirect(bytes.length).put(bytes).flip();
                device.write(offset, buffer, WriteFlag.NONE);
                buffer.clear().put(new byte[bytes.length]).clear();
                device.read(offset, buffer);
                byte[] back = new byte[bytes.length];
                buffer.flip().get(back);
                assertArrayEquals(bytes, back);
            }
        } catch (BlockException | RuntimeException | AssertionError e) {
            failures.add(e);
        }
    }

    /// The first thread gets no reply, and reads the other threads' replies until it times out.
    @Test
    void a_reading_thread_that_times_out_loses_no_reply_of_another_thread() throws Exception {
        CountDownLatch firstWaits = new CountDownLatch(1);
        try (FakeServer server = FakeServer.afterHandshake(false, wire -> {
                    wire.request();
                    firstWaits.countDown();
                    for (int i = 0; i < 20; i++) {
                        Received flush = wire.request();
                        wire.simple(flush.cookie(), 0);
                        wire.out.flush();
                    }
                });
                RemoteDevice device = RemoteDevice.open(server.options()
                        .withDeadlines(Duration.ofMinutes(1), Duration.ofSeconds(4))
                        .withWaitersRead())) {
            ConcurrentLinkedQueue<BlockException> late = new ConcurrentLinkedQueue<>();
            Thread first = Thread.ofPlatform().start(() -> late.add(failure(device.startFlush())));
            firstWaits.await();
            for (int i = 0; i < 20; i++) {
                device.flush();
            }
            assertNull(device.failure());
            first.join();
            assertEquals(
                    List.of(Kind.TIMEOUT),
                    late.stream().map(BlockException::kind).toList());
        }
    }

    /// As in the other modes, an earlier interrupt does not end the request and the interrupt status is kept.
    @Test
    void a_previously_interrupted_thread_still_reads() throws Exception {
        try (PeerServer server = PeerServer.nbdkit(directory, "memory", "1M");
                RemoteDevice device = RemoteDevice.open(server.options().withWaitersRead())) {
            for (int i = 0; i < 50; i++) {
                Thread.currentThread().interrupt();
                device.read(0, ByteBuffer.allocateDirect(4096));
                assertTrue(Thread.interrupted());
            }
            assertNull(device.failure());
        }
    }

    @Test
    void the_loss_of_an_idle_connection_is_detected() throws Exception {
        ConcurrentLinkedQueue<BlockException> reported = new ConcurrentLinkedQueue<>();
        try (PeerServer server = PeerServer.nbdkit(directory, "memory", "1M");
                RemoteDevice device = RemoteDevice.open(server.options().withWaitersRead(), reported::add)) {
            device.read(0, ByteBuffer.allocateDirect(4096));
            device.read(0, ByteBuffer.allocateDirect(4096));
            server.kill();
            Awaitility.await().until(() -> !reported.isEmpty());
            assertThrows(BlockException.class, device::flush);
        }
    }

    /// The replies exceed any socket buffer, so the server accepts no write until they are read.
    @Test
    void replies_that_are_not_yet_awaited_do_not_block_a_write() throws Exception {
        try (PeerServer server = PeerServer.nbdkit(directory, "memory", "64M");
                RemoteDevice device = RemoteDevice.open(server.options().withWaitersRead())) {
            device.flush();
            List<Pending> reads = new ArrayList<>();
            for (int i = 0; i < 32; i++) {
                reads.add(device.startRead((long) i << 20, ByteBuffer.allocateDirect(1 << 20)));
            }
            device.write(0, ByteBuffer.allocateDirect(8 << 20), WriteFlag.NONE);
            for (Pending read : reads) {
                read.await();
            }
        }
    }

    private static BlockException failure(Pending pending) {
        return assertThrows(BlockException.class, pending::await);
    }
}
