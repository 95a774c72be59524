package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.conformance.Covers;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests what happens to requests when the server is killed or stalls, or the connection is aborted.
class LostServerTest {
    private static final Duration CONNECT = Duration.ofMinutes(1);
    private static final int IN_FLIGHT = 100;

    @TempDir
    Path directory;

    @Test
    @NeedsPeers
    void a_killed_server_fails_pending_and_later_requests_and_the_owner_is_notified() throws Exception {
        ConcurrentLinkedQueue<BlockException> reported = new ConcurrentLinkedQueue<>();
        try (PeerServer server = slowServer();
                RemoteDevice device = RemoteDevice.open(server.options().withConnections(3), reported::add)) {
            List<Pending> pending = startWrites(device, 512);
            server.kill();
            for (Pending write : pending) {
                assertEquals(Kind.GONE, failure(write).kind());
            }
            assertEquals(Kind.GONE, failure(device.startFlush()).kind());
            Awaitility.await().until(() -> !reported.isEmpty());
            assertEquals(1, reported.size());
            assertSame(device.failure(), reported.peek());
        }
    }

    @Test
    @NeedsPeers
    void a_stalled_server_times_out_at_the_deadline() throws Exception {
        ConcurrentLinkedQueue<BlockException> reported = new ConcurrentLinkedQueue<>();
        try (PeerServer server = PeerServer.nbdkit(directory, "memory", "64M")) {
            Duration deadline = Duration.ofMillis(400);
            try (RemoteDevice device =
                    RemoteDevice.open(server.options().withDeadlines(CONNECT, deadline), reported::add)) {
                server.stop();
                long start = System.nanoTime();
                BlockException late = failure(device.startRead(0, ByteBuffer.allocate(512)));
                long tookMillis = (System.nanoTime() - start) / 1_000_000;
                assertEquals(Kind.TIMEOUT, late.kind(), late::getMessage);
                assertTrue(tookMillis >= 350, "after " + tookMillis + " ms");
                assertEquals(Kind.GONE, failure(device.startFlush()).kind());
                Awaitility.await().until(() -> !reported.isEmpty());
                assertEquals(1, reported.size());
            }
        }
    }

    @Test
    void only_the_oldest_request_times_out_so_a_long_queue_does_not() throws Exception {
        Semaphore replies = new Semaphore(0);
        try (FakeServer server = new FakeServer(wire -> {
                    wire.handshake(true);
                    for (int request = 0; request < 8; request++) {
                        long cookie = wire.request().cookie();
                        replies.acquireUninterruptibly();
                        if (request != 4) {
                            wire.simple(cookie, 0);
                        }
                    }
                    replies.acquireUninterruptibly();
                });
                NbdConnection connection = NbdConnection.connect(server.options(), Duration.ofMinutes(1), _ -> {})) {
            List<Pending> queue = new ArrayList<>();
            for (int request = 0; request < 8; request++) {
                queue.add(connection.start(NbdProtocol.CMD_FLUSH, 0, 0, 0, null));
            }
            try {
                for (int request = 0; request < 8; request++) {
                    connection.tick(4);
                    replies.release();
                    if (request != 4) {
                        queue.get(request).await();
                    }
                }
                // The replies to later requests have not extended the deadline of the one that hangs.
                connection.tick(4);
                assertEquals(Kind.TIMEOUT, failure(queue.get(4)).kind());
            } finally {
                replies.release(9);
            }
        }
    }

    /// Only a replicated pair requires a server to reply quickly.
    @Slow
    @Test
    void the_connect_timeout_does_not_apply_to_a_slow_server() throws Exception {
        Duration connect = Duration.ofMillis(200);
        Timeouts timeouts = new Timeouts(connect, Duration.ZERO, Duration.ZERO, Duration.ZERO);
        try (FakeServer server = new FakeServer(wire -> {
                    LockSupport.parkNanos(connect.toNanos() * 3);
                    wire.handshake(true);
                    long flush = wire.request().cookie();
                    LockSupport.parkNanos(connect.toNanos() * 3);
                    wire.simple(flush, 0);
                });
                RemoteDevice device = RemoteDevice.open(server.options().withTimeouts(timeouts))) {
            device.flush();
        }
    }

    @Test
    @NeedsPeers
    void a_device_can_be_closed_while_its_server_is_stalled() throws Exception {
        try (PeerServer server = PeerServer.nbdkit(directory, "memory", "64M")) {
            RemoteDevice device = RemoteDevice.open(server.options());
            server.stop();
            List<Thread> writers = new ArrayList<>();
            for (int i = 0; i < 8; i++) {
                ByteBuffer source = ByteBuffer.allocateDirect(1 << 20);
                writers.add(Thread.startVirtualThread(() -> failure(device.startWrite(0, source, WriteFlag.NONE))));
            }
            Awaitility.await().until(() -> writers.stream().allMatch(LostServerTest::waits));
            device.close();
            for (Thread writer : writers) {
                writer.join();
            }
        }
    }

    private static boolean waits(Thread thread) {
        return thread.getState() == Thread.State.WAITING;
    }

    @Test
    @NeedsPeers
    void writes_that_fill_the_socket_of_a_stopped_server_fail_too() throws Exception {
        try (PeerServer server = PeerServer.nbdkit(directory, "memory", "64M");
                RemoteDevice device =
                        RemoteDevice.open(server.options().withDeadlines(CONNECT, Duration.ofMillis(400)))) {
            server.stop();
            List<Thread> writers = new ArrayList<>();
            ConcurrentLinkedQueue<Kind> kinds = new ConcurrentLinkedQueue<>();
            for (int i = 0; i < 32; i++) {
                ByteBuffer source = ByteBuffer.allocateDirect(1 << 20);
                writers.add(Thread.startVirtualThread(() -> kinds.add(
                        failure(device.startWrite(0, source, WriteFlag.NONE)).kind())));
            }
            for (Thread writer : writers) {
                writer.join();
            }
            assertEquals(32, kinds.size());
            assertTrue(kinds.contains(Kind.TIMEOUT), kinds::toString);
        }
    }

    @Test
    @NeedsPeers
    void an_abort_fails_all_requests_immediately_with_its_cause_and_no_notification() throws Exception {
        ConcurrentLinkedQueue<BlockException> reported = new ConcurrentLinkedQueue<>();
        try (PeerServer server = slowServer();
                RemoteDevice device = RemoteDevice.open(server.options(), reported::add)) {
            List<Pending> pending = startWrites(device, 512);
            BlockException cause = new BlockException(Kind.GONE, "the pair has let go of it");
            device.abort(cause);
            device.abort(new BlockException(Kind.IO, "again"));
            for (Pending write : pending) {
                assertSame(cause, failure(write).getCause());
            }
            assertSame(cause, failure(device.startFlush()).getCause());
            assertTrue(reported.isEmpty());
        }
    }

    @Test
    @NeedsPeers
    void a_closed_device_reports_that_it_is_closed() throws Exception {
        try (PeerServer server = PeerServer.nbdkit(directory, "memory", "1M")) {
            RemoteDevice device = RemoteDevice.open(server.options());
            device.close();
            device.close();
            BlockException closed = failure(device.startFlush());
            assertEquals(Kind.GONE, closed.kind());
            assertTrue(String.valueOf(closed.getMessage()).contains("closed"));
        }
    }

    @Test
    @Covers("flush.client")
    void a_flush_after_the_loss_fails_even_where_the_server_has_no_flush() throws Exception {
        try (FakeServer server = new FakeServer(wire -> wire.handshake(true, NbdProtocol.FLAG_HAS_FLAGS));
                RemoteDevice device = RemoteDevice.open(server.options())) {
            device.flush();
            device.abort(new BlockException(Kind.GONE, "given up"));
            assertEquals(Kind.GONE, failure(device.startFlush()).kind());
        }
    }

    private PeerServer slowServer() throws Exception {
        return PeerServer.nbdkit(directory, "--filter=delay", "memory", "64M", "wdelay=3600");
    }

    /// Starts writes small enough to fit in the socket buffer; more would block the sender if the server does not
    /// read.
    private static List<Pending> startWrites(RemoteDevice device, int bytes) {
        List<Pending> pending = new ArrayList<>();
        for (int i = 0; i < IN_FLIGHT; i++) {
            pending.add(device.startWrite((long) i * bytes, ByteBuffer.allocate(bytes), WriteFlag.NONE));
        }
        return pending;
    }

    private static BlockException failure(Pending pending) {
        return assertThrows(BlockException.class, pending::await);
    }
}
