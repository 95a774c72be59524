package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.SameConnection;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.FakeServer.Received;
import dev.lockstep.nbd.client.FakeServer.Script;
import dev.lockstep.nbd.client.FakeServer.Wire;
import dev.lockstep.nbd.conformance.Covers;
import dev.lockstep.nbd.server.NbdServer;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.awaitility.Awaitility;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests a device that is configured to reconnect after losing its connection.
class ReconnectTest {
    private static final Duration LONG = Duration.ofSeconds(60);
    private static final int FLAGS = NbdProtocol.FLAG_HAS_FLAGS | NbdProtocol.FLAG_SEND_FLUSH;

    @TempDir
    Path directory;

    @Test
    @NeedsPeers
    void opening_waits_for_a_server_that_starts_later() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[1 << 20]);
        try (PeerServer server = PeerServer.qemuNbd(directory, disk.toString())) {
            server.kill();
            RemoteOptions once = server.options();
            BlockException refused = assertThrows(BlockException.class, () -> RemoteDevice.open(once));
            assertTrue(refused.getMessage().contains("start"), refused::getMessage);
            AtomicReference<RemoteDevice> opened = new AtomicReference<>();
            Thread opener = Thread.startVirtualThread(() -> opened.set(open(once.withOpenTimeout(LONG))));
            Awaitility.await().until(() -> opener.getState() == Thread.State.TIMED_WAITING);
            server.restart();
            opener.join();
            try (RemoteDevice device = opened.get()) {
                device.flush();
            }
        }
    }

    @Test
    @NeedsPeers
    void opening_gives_up_after_its_timeout() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[1 << 20]);
        try (PeerServer server = PeerServer.qemuNbd(directory, disk.toString())) {
            server.kill();
            RemoteOptions options = server.options().withOpenTimeout(Duration.ofMillis(300));
            long start = System.nanoTime();
            assertThrows(BlockException.class, () -> RemoteDevice.open(options));
            long tookMillis = (System.nanoTime() - start) / 1_000_000;
            assertTrue(tookMillis >= 300, "after " + tookMillis + " ms");
        }
    }

    @Test
    @NeedsPeers
    void requests_wait_while_the_server_is_down_and_complete_after_reconnect() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[1 << 20]);
        try (PeerServer server = PeerServer.qemuNbd(directory, disk.toString());
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(LONG))) {
            server.kill();
            byte[] bytes = new byte[4096];
            Arrays.fill(bytes, (byte) 7);
            Pending write = device.startWrite(512, ByteBuffer.wrap(bytes), WriteFlag.NONE);
            AtomicReference<@Nullable BlockException> outcome = new AtomicReference<>();
            Thread waiter = Thread.startVirtualThread(() -> outcome.set(outcome(write)));
            Awaitility.await().until(() -> waiter.getState() == Thread.State.TIMED_WAITING);
            server.restart();
            waiter.join();
            assertNull(outcome.get());
            ByteBuffer target = ByteBuffer.allocate(4096);
            device.read(512, target);
            assertArrayEquals(bytes, target.array());
            assertNull(device.failure());
        }
    }

    @Test
    @NeedsPeers
    void requests_fail_immediately_after_the_delay_and_succeed_after_reconnect() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[1 << 20]);
        try (PeerServer server = PeerServer.qemuNbd(directory, disk.toString());
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(Duration.ofMillis(300)))) {
            long start = System.nanoTime();
            server.kill();
            assertEquals(
                    Kind.GONE, assertThrows(BlockException.class, device::flush).kind());
            long firstMillis = (System.nanoTime() - start) / 1_000_000;
            assertTrue(firstMillis >= 200, "after " + firstMillis + " ms");
            // A request that waited for the delay again would make this loop exceed the test's time limit.
            for (int i = 0; i < 10_000; i++) {
                assertThrows(BlockException.class, device::flush);
            }
            server.restart();
            Awaitility.await().until(() -> works(device));
        }
    }

    @Test
    void a_write_for_a_checked_connection_is_not_sent_to_its_successor() throws Exception {
        MemoryDevice disk = new MemoryDevice(4096);
        Export export = new Export("disk", disk);
        try (NbdServer server = NbdServer.serve(export);
                RemoteDevice device =
                        RemoteDevice.open(RemoteOptions.of(server.uri(export)).withReconnectDelay(LONG))) {
            server.hangUp(export);
            Awaitility.await().until(() -> device.reconnections() > 0);
            assertThrows(
                    BlockException.class,
                    () -> SameConnection.run(
                            () -> device.reconnections() > 0,
                            () -> device.write(0, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE)));
            assertEquals(0, DiskModel.read(device, 0, 1)[0]);
        }
    }

    @Test
    void requests_in_flight_are_resent_with_the_same_bytes() throws Exception {
        AtomicReference<byte[]> again = new AtomicReference<>();
        try (FakeServer server = new FakeServer(
                        wire -> {
                            wire.handshake(true, FLAGS);
                            wire.request();
                            wire.hangUp();
                        },
                        wire -> {
                            wire.handshake(true, FLAGS);
                            Received request = wire.request();
                            again.set(wire.payload);
                            wire.simple(request.cookie(), 0);
                        });
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(LONG))) {
            ByteBuffer source = ByteBuffer.wrap(new byte[] {1, 2, 3, 4});
            Pending write = device.startWrite(0, source, WriteFlag.NONE);
            source.position(3);
            write.await();
            assertArrayEquals(new byte[] {1, 2, 3, 4}, again.get());
        }
    }

    @Slow
    @Test
    void a_read_to_a_stalled_server_is_resent_but_a_write_is_not() throws Exception {
        ConcurrentLinkedQueue<Received> repeated = new ConcurrentLinkedQueue<>();
        Script second = wire -> {
            wire.handshake(true, FLAGS);
            while (true) {
                Received request = wire.request();
                repeated.add(request);
                if (request.command() == NbdProtocol.CMD_READ) {
                    wire.data(true, request.cookie(), 0, new byte[512]);
                } else {
                    wire.simple(request.cookie(), 0);
                }
            }
        };
        try (FakeServer server = new FakeServer(wire -> wire.handshake(true, FLAGS), second);
                RemoteDevice device = RemoteDevice.open(server.options()
                        .withDeadlines(Duration.ofMinutes(1), Duration.ofSeconds(3))
                        .withReconnectDelay(LONG))) {
            Pending write = device.startWrite(0, ByteBuffer.allocate(512), WriteFlag.NONE);
            Pending read = device.startRead(0, ByteBuffer.allocate(512));
            assertEquals(
                    Kind.TIMEOUT,
                    assertThrows(BlockException.class, write::await).kind());
            read.await();
            assertEquals(
                    List.of(NbdProtocol.CMD_READ),
                    repeated.stream().map(Received::command).toList());
        }
    }

    @Test
    @NeedsPeers
    void a_grown_export_is_used_up_to_its_original_size() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[1 << 20]);
        try (PeerServer server = PeerServer.qemuNbd(directory, disk.toString());
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(LONG))) {
            server.kill();
            Files.write(disk, new byte[2 << 20]);
            server.restart();

            device.write(512, ByteBuffer.wrap(new byte[] {7}), WriteFlag.DURABLE);

            assertEquals(1 << 20, device.size());
            assertEquals(7, Files.readAllBytes(disk)[512]);
        }
    }

    @Test
    void a_shrunk_export_fails_the_device_permanently() throws Exception {
        assertFailsPermanently(
                "the export has 4096 bytes instead of 1048576", wire -> wire.handshake(true, FLAGS, 4096));
    }

    @Test
    void an_export_with_fewer_capabilities_fails_the_device_permanently() throws Exception {
        assertFailsPermanently("fewer capabilities", wire -> wire.handshake(true, FLAGS | NbdProtocol.FLAG_READ_ONLY));
        assertFailsPermanently("fewer capabilities", wire -> wire.handshake(true, NbdProtocol.FLAG_HAS_FLAGS));
        assertFailsPermanently("only SIMPLE headers", wire -> wire.handshake(false, FLAGS));
    }

    @Test
    void an_export_that_appears_during_the_handshake_keeps_its_contexts() throws Exception {
        Export export = new Export("disk", new MemoryDevice(4096));
        AtomicBoolean absentOnce = new AtomicBoolean();
        try (NbdServer server = NbdServer.start(new Exports() {
            @Override
            public Answer resolve(String name) {
                return absentOnce.getAndSet(false) ? Refused.absent(name) : new Found(export);
            }

            @Override
            public List<Export> list() {
                return List.of(export);
            }
        })) {
            NbdUri uri = new NbdUri(server.listen(new Address.Unix(directory.resolve("socket"))), "disk");
            try (RemoteDevice device = RemoteDevice.open(RemoteOptions.of(uri).withReconnectDelay(LONG))) {
                device.flush();
                absentOnce.set(true);
                server.hangUp(export);
                Awaitility.await().untilFalse(absentOnce);
                assertEquals(4096, device.extents(0, 4096).getLast().end());
            }
        }
    }

    private static void assertFailsPermanently(String words, Script second) throws Exception {
        AtomicReference<BlockException> reported = new AtomicReference<>();
        try (FakeServer server = new FakeServer(
                        wire -> {
                            wire.handshake(true, FLAGS);
                            wire.hangUp();
                        },
                        second);
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(LONG), reported::set)) {
            BlockException failure = assertThrows(BlockException.class, device::flush);
            assertTrue(failure.getMessage().contains(words), failure::getMessage);
            Awaitility.await().until(() -> reported.get() != null);
            assertEquals(reported.get(), device.failure());
        }
    }

    @Test
    void the_client_does_not_reconnect_after_a_protocol_violation() throws Exception {
        ConcurrentLinkedQueue<Wire> second = new ConcurrentLinkedQueue<>();
        try (FakeServer server = new FakeServer(
                        wire -> {
                            wire.handshake(true, FLAGS);
                            wire.request();
                            wire.simple(4711, 0);
                        },
                        second::add);
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(LONG))) {
            BlockException failure = assertThrows(BlockException.class, device::flush);
            assertTrue(failure.getMessage().contains("not in flight"), failure::getMessage);
            assertEquals(0, second.size());
        }
    }

    @Test
    @Slow
    void retries_end_if_every_request_crashes_the_server() throws Exception {
        Script disconnects = wire -> {
            wire.handshake(true, FLAGS);
            wire.request();
            wire.hangUp();
        };
        try (FakeServer server =
                        new FakeServer(Collections.nCopies(50, disconnects).toArray(Script[]::new));
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(LONG))) {
            assertEquals(
                    Kind.GONE, assertThrows(BlockException.class, device::flush).kind());
        }
    }

    @Test
    @Covers("shutdown.eshutdown")
    void the_client_disconnects_cleanly_from_a_closing_server_and_reconnects() throws Exception {
        AtomicReference<Received> last = new AtomicReference<>();
        try (FakeServer server = new FakeServer(
                        wire -> {
                            wire.handshake(true, FLAGS);
                            wire.simple(wire.request().cookie(), NbdProtocol.ESHUTDOWN);
                            last.set(wire.request());
                        },
                        wire -> {
                            wire.handshake(true, FLAGS);
                            wire.simple(wire.request().cookie(), 0);
                        });
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(LONG))) {
            device.flush();
            Awaitility.await().until(() -> last.get() != null);
            assertEquals(NbdProtocol.CMD_DISC, last.get().command());
        }
    }

    @Test
    void losing_one_of_several_connections_does_not_affect_the_others() throws Exception {
        int flags = FLAGS | NbdProtocol.FLAG_CAN_MULTI_CONN;
        Script answers = wire -> {
            wire.handshake(true, flags);
            while (true) {
                wire.simple(wire.request().cookie(), 0);
            }
        };
        Script lost = wire -> {
            wire.handshake(true, flags);
            wire.request();
            wire.hangUp();
        };
        try (FakeServer server = new FakeServer(lost, answers);
                RemoteDevice device =
                        RemoteDevice.open(server.options().withConnections(2).withReconnectDelay(LONG))) {
            for (int i = 0; i < 100; i++) {
                device.flush();
            }
        }
    }

    @Test
    void closing_or_aborting_ends_the_wait() throws Exception {
        for (boolean abort : new boolean[] {true, false}) {
            try (FakeServer server = new FakeServer(wire -> {
                wire.handshake(true, FLAGS);
                wire.hangUp();
            })) {
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(LONG));
                AtomicReference<@Nullable BlockException> outcome = new AtomicReference<>();
                Pending flush = device.startFlush();
                Thread waiter = Thread.startVirtualThread(() -> outcome.set(outcome(flush)));
                Awaitility.await().until(() -> waiter.getState() == Thread.State.TIMED_WAITING);
                if (abort) {
                    device.abort(new BlockException(Kind.GONE, "given up"));
                } else {
                    device.close();
                }
                waiter.join();
                BlockException gone = assertInstanceOf(BlockException.class, outcome.get());
                assertEquals(Kind.GONE, gone.kind());
            }
        }
    }

    @Test
    @NeedsPeers
    void qemu_nbd_killed_under_load_loses_nothing() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[8 << 20]);
        try (PeerServer server = PeerServer.qemuNbd(directory, disk.toString())) {
            killedUnderLoad(server, 1);
        }
    }

    @Test
    @NeedsPeers
    void nbdkit_killed_under_load_loses_nothing() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[8 << 20]);
        try (PeerServer server = PeerServer.nbdkit(directory, "file", disk.toString())) {
            killedUnderLoad(server, 4);
        }
    }

    @Test
    @NeedsPeers
    void nbd_server_killed_under_load_loses_nothing() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[8 << 20]);
        try (PeerServer server = PeerServer.nbdServer(directory, disk, "flush = true", "fua = true")) {
            killedUnderLoad(server, 1);
        }
    }

    @Slow
    @Test
    void our_own_server_restarted_under_load_loses_nothing() throws Exception {
        Exports exports = Exports.of(new Export("disk", new Gate(new MemoryDevice(8 << 20))));
        Address address = new Address.Unix(directory.resolve("s"));
        AtomicReference<NbdServer> server = new AtomicReference<>(NbdServer.start(exports));
        try {
            server.get().listen(address);
            RemoteOptions options = RemoteOptions.of(new NbdUri(address, "disk"));
            restartedUnderLoad(options.withConnections(4), () -> {
                server.get().close();
                server.set(NbdServer.start(exports));
                server.get().listen(address);
            });
        } finally {
            server.get().close();
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 3})
    void a_flush_fails_after_a_restart_only_if_the_server_has_lost_unflushed_writes(int connections) throws Exception {
        Gate disk = new Gate(new MemoryDevice(1 << 20));
        Exports exports = Exports.of(new Export("disk", disk));
        Address address = new Address.Unix(directory.resolve("s"));
        NbdServer server = NbdServer.start(exports);
        server.listen(address);
        RemoteOptions options = RemoteOptions.of(new NbdUri(address, "disk")).withConnections(connections);
        try (RemoteDevice device = RemoteDevice.open(options.withReconnectDelay(LONG))) {
            for (int round = 1; round <= 2; round++) {
                device.write(1000, ByteBuffer.allocate(10_000).put(9000, (byte) round), WriteFlag.NONE);
                device.write(1 << 16, ByteBuffer.allocate(4096).put(0, (byte) round), WriteFlag.NONE);
                device.discard(1 << 16, 1 << 16);
                server.close();
                disk.zero(round == 1 ? 1 << 16 : 0, 1 << 16, WriteFlag.NONE);
                server = NbdServer.start(exports);
                server.listen(address);
                assertEquals(round == 1, works(device));
            }
            assertTrue(String.valueOf(device.failure()).contains("did not flush are missing"));
        } finally {
            server.close();
        }
    }

    private static void killedUnderLoad(PeerServer server, int connections) throws Exception {
        restartedUnderLoad(server.options().withConnections(connections), () -> {
            server.kill();
            server.restart();
        });
    }

    /// Stops the server and starts it again.
    private interface Restart {
        void run() throws Exception;
    }

    private static void restartedUnderLoad(RemoteOptions options, Restart restart) throws Exception {
        long seed = Seeds.get();
        try (RemoteDevice device = RemoteDevice.open(options.withReconnectDelay(LONG))) {
            ModelLoad load = new ModelLoad(new Gate(device), 16, seed);
            for (int i = 0; i < 5; i++) {
                load.awaitRequests(100);
                restart.run();
            }
            load.finish(new Gate(device));
        }
    }

    private static RemoteDevice open(RemoteOptions options) {
        try {
            return RemoteDevice.open(options);
        } catch (BlockException e) {
            throw new UncheckedIOException(e);
        }
    }

    private static @Nullable BlockException outcome(Pending pending) {
        try {
            pending.await();
            return null;
        } catch (BlockException e) {
            return e;
        }
    }

    private static boolean works(RemoteDevice device) {
        try {
            device.flush();
            return true;
        } catch (BlockException _) {
            return false;
        }
    }
}
