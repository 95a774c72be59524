package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Pending;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the client against nbdkit filters that inject errors and delays.
@NeedsPeers
class NbdkitFaultsTest {
    private static final int BLOCK = 4096;

    @TempDir
    Path directory;

    private PeerServer nbdkit(String... arguments) throws Exception {
        return PeerServer.nbdkit(directory, arguments);
    }

    private static ByteBuffer block() {
        return ByteBuffer.allocateDirect(BLOCK);
    }

    private static Kind kindOfWrite(RemoteDevice device) {
        return assertThrows(BlockException.class, () -> device.write(0, block(), Set.of()))
                .kind();
    }

    @Test
    void an_error_fails_only_its_request_and_keeps_its_kind() throws Exception {
        for (var error : List.of(List.of("EIO", Kind.IO), List.of("ENOSPC", Kind.NO_SPACE))) {
            try (PeerServer server = nbdkit(
                            "--filter=error", "memory", "1M", "error=" + error.getFirst(), "error-pwrite-rate=100%");
                    RemoteDevice device = RemoteDevice.open(server.options())) {
                for (int round = 0; round < 3; round++) {
                    assertEquals(error.getLast(), kindOfWrite(device));
                    device.read(0, block());
                    device.flush();
                }
            }
        }
    }

    @Test
    void requests_succeed_again_after_a_transient_error() throws Exception {
        Path trigger = directory.resolve("trigger");
        try (PeerServer server = nbdkit("--filter=error", "memory", "1M", "error-rate=100%", "error-file=" + trigger);
                RemoteDevice device = RemoteDevice.open(server.options())) {
            device.write(0, block(), Set.of());
            Files.createFile(trigger);
            assertEquals(Kind.IO, kindOfWrite(device));
            assertEquals(
                    Kind.IO,
                    assertThrows(BlockException.class, () -> device.read(0, block()))
                            .kind());
            Files.delete(trigger);
            device.write(0, block(), Set.of());
        }
    }

    /// No read is answered during the test, so the write completes only if it overtakes all of them.
    @Test
    void slow_replies_do_not_delay_later_requests() throws Exception {
        try (PeerServer server = nbdkit("--filter=delay", "memory", "1M", "rdelay=3600");
                RemoteDevice device = RemoteDevice.open(server.options())) {
            List<Pending> reads = new ArrayList<>();
            for (int index = 0; index < 8; index++) {
                reads.add(device.startRead((long) index * BLOCK, block()));
            }
            device.write(0, block(), Set.of());
            server.kill();
            for (Pending read : reads) {
                assertEquals(
                        Kind.GONE,
                        assertThrows(BlockException.class, read::await).kind());
            }
        }
    }

    @Test
    void a_late_reply_is_a_timeout() throws Exception {
        try (PeerServer server = nbdkit("--filter=delay", "memory", "1M", "rdelay=3600");
                RemoteDevice device = RemoteDevice.open(
                        server.options().withDeadlines(Duration.ofMinutes(1), Duration.ofSeconds(1)))) {
            BlockException late = assertThrows(BlockException.class, () -> device.read(0, block()));
            assertEquals(Kind.TIMEOUT, late.kind());
        }
    }

    @Test
    void a_pending_read_completes_after_a_slow_server_is_killed_and_restarted() throws Exception {
        Path disk = Files.write(directory.resolve("d.raw"), new byte[1 << 20]);
        try (PeerServer server = nbdkit("--filter=delay", "file", disk.toString(), "rdelay=2");
                RemoteDevice device = RemoteDevice.open(server.options().withReconnectDelay(Duration.ofSeconds(60)))) {
            ByteBuffer ones = block();
            while (ones.hasRemaining()) {
                ones.put((byte) 1);
            }
            device.write(0, ones.flip(), Set.of());
            device.flush();
            ByteBuffer back = block();
            Pending read = device.startRead(0, back);
            server.kill();
            server.restart();
            read.await();
            assertEquals(1, back.get(BLOCK - 1));
        }
    }
}
