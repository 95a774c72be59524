package dev.lockstep.nbd.client;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.OptionReply;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests listing and querying a server's exports.
class RemoteServerTest {
    @TempDir
    Path directory;

    @Test
    @NeedsPeers
    void qemu_nbd_lists_and_describes_its_export() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[1 << 20]);
        try (PeerServer server = PeerServer.qemuNbd(directory, "-D", "the words", "-A", disk.toString());
                RemoteServer asked = RemoteServer.connect(server.options())) {
            assertEquals(HeaderStyle.STRUCTURED, asked.headers());
            assertFalse(asked.isEncrypted());
            assertEquals("disk", asked.exports().getFirst().name());
            RemoteExport export = asked.describe("disk");
            assertEquals("the words", export.description());
            assertEquals(1 << 20, export.size());
            assertTrue(export.has(NbdProtocol.FLAG_SEND_TRIM));
            assertNotNull(export.blockSizes());
            assertEquals(
                    List.of(NbdProtocol.META_BASE_ALLOCATION, "qemu:allocation-depth"),
                    export.contexts().stream()
                            .map(OptionReply.MetaContext::name)
                            .toList());
            assertEquals(List.of("qemu:allocation-depth"), asked.contexts("disk", List.of("qemu:")));
        }
    }

    @Test
    @NeedsPeers
    void nbdkit_lists_many_exports_and_rejects_an_unknown_one() throws Exception {
        Path exports = Files.createDirectory(directory.resolve("exports"));
        Files.write(exports.resolve("a"), new byte[512]);
        Files.write(exports.resolve("b"), new byte[1024]);
        try (PeerServer server = PeerServer.nbdkit(directory, "file", "dir=" + exports);
                RemoteServer asked = RemoteServer.connect(server.options())) {
            List<String> names = asked.exports().stream()
                    .map(OptionReply.Server::name)
                    .sorted()
                    .toList();
            assertEquals(List.of("a", "b"), names);
            assertEquals(512, asked.describe("a").size());
            assertEquals(1024, asked.describe("b").size());
            assertThrows(BlockException.class, () -> asked.describe("c"));
            assertEquals(1024, asked.describe("b").size());
        }
    }

    @Test
    @NeedsPeers
    void a_server_too_old_for_queries_is_still_described_and_read() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), "data".repeat(1024).getBytes(US_ASCII));
        Map<String, String> ways = Map.of("oldstyle", "--oldstyle", "newstyle", "--mask-handshake=0");
        for (Map.Entry<String, String> way : ways.entrySet()) {
            ByteBuffer word = ByteBuffer.allocate(4);
            try (PeerServer server = PeerServer.nbdkit(directory, way.getValue(), "file", disk.toString())) {
                try (RemoteServer asked = RemoteServer.connect(server.options())) {
                    assertEquals(way.getKey(), asked.protocol());
                    assertEquals(4096, asked.describe("").size());
                    assertTrue(asked.describe("").has(NbdProtocol.FLAG_SEND_TRIM));
                    asked.read("", 4, word);
                }
                assertEquals("data", new String(word.array(), US_ASCII));
                try (RemoteDevice device = RemoteDevice.open(server.options())) {
                    device.read(1024, word.clear());
                }
                assertEquals("data", new String(word.array(), US_ASCII));
            }
        }
    }

    @Test
    @NeedsPeers
    void the_size_of_an_nbd_server_export_is_measured_by_opening_it() throws Exception {
        Path disk = Files.write(directory.resolve("disk"), new byte[1 << 20]);
        try (PeerServer server = PeerServer.nbdServer(directory, disk);
                RemoteServer asked = RemoteServer.connect(server.options())) {
            assertEquals(1 << 20, asked.measure("disk"));
        }
    }

    @Test
    @NeedsPeers
    void an_oldstyle_server_has_one_export_without_a_name() throws Exception {
        try (PeerServer server = PeerServer.nbdkit(directory, "--oldstyle", "memory", "1M")) {
            try (RemoteServer asked = RemoteServer.connect(server.options())) {
                assertEquals(List.of(new OptionReply.Server("", "")), asked.exports());
            }
            RemoteOptions named = RemoteOptions.of(new NbdUri(server.uri().address(), "x"));
            BlockException refused = assertThrows(BlockException.class, () -> RemoteDevice.open(named));
            assertTrue(refused.getMessage().contains("omit 'x'"), refused::getMessage);
        }
    }

    @Test
    @NeedsPeers
    void a_named_context_is_read_with_its_raw_flags() throws Exception {
        Path base = Files.write(directory.resolve("base"), new byte[1 << 20]);
        Path overlay = directory.resolve("overlay.qcow2");
        int made = new ProcessBuilder(
                        "qemu-img",
                        "create",
                        "-q",
                        "-f",
                        "qcow2",
                        "-F",
                        "raw",
                        "-b",
                        base.toString(),
                        overlay.toString())
                .inheritIO()
                .start()
                .waitFor();
        assertEquals(0, made);
        try (PeerServer server = PeerServer.qemuNbd(directory, "-f", "qcow2", "-A", overlay.toString());
                RemoteDevice device =
                        RemoteDevice.open(server.options().withContexts(List.of("qemu:allocation-depth", "x:y")))) {
            device.write(65536, ByteBuffer.allocate(65536), WriteFlag.NONE);
            assertEquals(
                    List.of(
                            new StatusExtent(0, 65536, 2),
                            new StatusExtent(65536, 65536, 1),
                            new StatusExtent(131072, (1 << 20) - 131072, 2)),
                    device.status("qemu:allocation-depth", 0, device.size()));
            BlockException unknown = assertThrows(BlockException.class, () -> device.status("x:y", 0, 512));
            assertEquals(Kind.UNSUPPORTED, unknown.kind());
        }
    }

    @Slow
    @Test
    void a_server_that_never_answers_a_read_is_not_waited_for() throws Exception {
        try (FakeServer server = FakeServer.afterHandshake(true, wire -> wire.request());
                RemoteServer asked = RemoteServer.connect(
                        server.options().withDeadlines(Duration.ofSeconds(3), Duration.ofHours(1)))) {
            ByteBuffer head = ByteBuffer.allocate(512);
            BlockException silent = assertThrows(BlockException.class, () -> asked.read("x", 0, head));
            assertEquals(Kind.TIMEOUT, silent.kind());
        }
    }

    @Test
    void an_endless_export_list_is_cut_off() throws Exception {
        try (FakeServer server = new FakeServer(wire -> {
                    wire.greet();
                    wire.answer(wire.option(), new OptionReply.Ack());
                    int list = wire.option();
                    while (true) {
                        wire.answer(list, new OptionReply.Server("x".repeat(4096), "y"));
                    }
                });
                RemoteServer asked = RemoteServer.connect(server.options())) {
            BlockException endless = assertThrows(BlockException.class, asked::exports);
            assertTrue(endless.getMessage().contains("bytes in answer"), endless::getMessage);
        }
    }
}
