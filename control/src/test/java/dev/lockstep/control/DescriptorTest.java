package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.image.KeyValues;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.qmp.UnixConnection;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests file descriptor passing over the monitor socket.
class DescriptorTest {
    private static final int AF_UNIX = 1;
    private static final int SOCK_STREAM = 1;
    private static final int O_RDWR = 2;

    @TempDir
    private Path directory;

    @Test
    void a_file_that_the_daemon_cannot_open_by_path_is_served_from_its_fd_set() throws Exception {
        Path file = Files.write(directory.resolve("disk"), new byte[1 << 20]);
        try (Monitored daemon = new Monitored(directory);
                Arena arena = Arena.ofConfined()) {
            MemorySegment pair = arena.allocate(ValueLayout.JAVA_INT, 2);
            assertEquals(0, Libc.call("socketpair", AF_UNIX, SOCK_STREAM, 0, pair.address()));
            daemon.serve(new UnixConnection(pair.getAtIndex(ValueLayout.JAVA_INT, 0)));
            int socket = pair.getAtIndex(ValueLayout.JAVA_INT, 1);
            int disk = Libc.call("open", Libc.text(arena, file.toString()), O_RDWR);
            Files.delete(file);
            try (UnixConnection client = new UnixConnection(socket)) {
                assertTrue(next(client).has("QMP"));
                send(arena, socket, "{\"execute\": \"qmp_capabilities\"}", -1);
                assertTrue(next(client).has("return"));
                send(arena, socket, "{\"execute\": \"add-fd\"}", -1);
                assertEquals(
                        "No file descriptor supplied via SCM_RIGHTS",
                        next(client).at("/error/desc").asString());
                send(
                        arena,
                        socket,
                        "{\"execute\": \"add-fd\", \"arguments\": {\"fdset-id\": 7, \"opaque\": \"rw\"}}",
                        disk);
                assertEquals(7, next(client).at("/return/fdset-id").asInt());
            }
            JsonNode sets = daemon.run("query-fdsets", "{}");
            assertEquals("rw", sets.at("/0/fds/0/opaque").asString());
            JsonNode _ = daemon.run("blockdev-add", "{'driver': 'file', 'node-name': 'f', 'filename': '/dev/fdset/7'}");
            JsonNode _ = daemon.run("remove-fd", "{'fdset-id': 7}");
            assertEquals("[]", daemon.run("query-fdsets", "{}").toString());
            assertEquals(
                    1 << 20,
                    daemon.run("query-named-block-nodes", "{}")
                            .at("/0/image/virtual-size")
                            .asInt());
            JsonNode _ = daemon.run(
                    "blockdev-snapshot-sync",
                    "{'node-name': 'f', 'snapshot-file': '%s', 'snapshot-node-name': 'o'}"
                            .formatted(directory.resolve("top")));
            for (JsonNode node : daemon.run("query-named-block-nodes", "{}")) {
                boolean covered = node.path("node-name").asString().equals("f");
                assertEquals(covered, node.path("ro").asBoolean(), node::toString);
            }
            assertTrue(
                    daemon.refusal("blockdev-add", "{'driver': 'file', 'node-name': 'g', 'filename': '/dev/fdset/7'}")
                            .contains("/dev/fdset/7"));
        }
    }

    @Test
    void a_monitor_that_connects_to_its_client_receives_descriptors() throws Exception {
        Path path = directory.resolve("manager");
        try (Arena arena = Arena.ofConfined();
                QmpServer server = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon daemon = new Daemon(server)) {
            int listener = Libc.call("socket", AF_UNIX, SOCK_STREAM, 0);
            assertEquals(0, Libc.call("bind", listener, address(arena, path), 110));
            assertEquals(0, Libc.call("listen", listener, 1));
            try (SocketChannel unused = SocketChannel.open()) {
                Monitors monitors = new Monitors(server, daemon, unused, false);
                monitors.addChardev(KeyValues.parse("id=c,path=" + path));
                monitors.addMonitor(KeyValues.parse("chardev=c"));
            }
            int socket = Libc.call("accept", listener, 0, 0);
            try (UnixConnection client = new UnixConnection(socket)) {
                assertTrue(next(client).has("QMP"));
                send(arena, socket, "{'execute': 'qmp_capabilities'}", -1);
                assertTrue(next(client).has("return"));
                send(arena, socket, "{'execute': 'getfd', 'arguments': {'fdname': 'x'}}", listener);
                assertTrue(next(client).has("return"));
                send(arena, socket, "{'execute': 'closefd', 'arguments': {'fdname': 'x'}}", -1);
                assertTrue(next(client).has("return"));
            } finally {
                int _ = Libc.call("close", listener);
            }
        }
    }

    @Test
    void sockets_that_are_passed_under_one_name_are_different_children_of_a_quorum() throws Exception {
        int name = Libc.call("socket", AF_UNIX, SOCK_STREAM, 0);
        try (Arena arena = Arena.ofConfined();
                Monitored one = new Monitored(Files.createDirectory(directory.resolve("a")));
                Monitored other = new Monitored(Files.createDirectory(directory.resolve("b")));
                Monitored daemon = new Monitored(directory)) {
            for (String node : List.of("a", "b")) {
                Monitored server = node.equals("a") ? one : other;
                Path path = directory.resolve(node).resolve("nbd.sock");
                JsonNode _ = server.run(
                        "blockdev-add", "{'driver': 'null-co', 'node-name': 'n', 'read-zeroes': true, 'size': 65536}");
                JsonNode _ = server.run(
                        "block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'n', 'writable': true}");
                int socket = Libc.call("socket", AF_UNIX, SOCK_STREAM, 0);
                assertEquals(0, Libc.call("connect", socket, address(arena, path), 110));
                assertEquals(name, Libc.call("dup3", socket, name, 0));
                int _ = Libc.call("close", socket);
                JsonNode _ = daemon.run(
                        "blockdev-add",
                        "{'driver': 'nbd', 'node-name': '%s', 'export': 'n', 'server': {'type': 'fd', 'str': '%d'}}"
                                .formatted(node, name));
            }
            JsonNode _ = daemon.run(
                    "blockdev-add",
                    "{'driver': 'quorum', 'node-name': 'q', 'vote-threshold': 2, 'children': ['a', 'b']}");
        } finally {
            int _ = Libc.call("close", name);
        }
    }

    /// Returns a pointer to a `struct sockaddr_un`.
    private static long address(Arena arena, Path path) {
        MemorySegment address = arena.allocate(110, 8);
        address.set(ValueLayout.JAVA_SHORT, 0, (short) AF_UNIX);
        address.setString(2, path.toString());
        return address.address();
    }

    /// Sends a line, together with a descriptor unless it is -1.
    private static void send(Arena arena, int socket, String line, int descriptor) {
        byte[] bytes = (line + "\n").getBytes(StandardCharsets.UTF_8);
        MemorySegment text = arena.allocate(bytes.length);
        text.asByteBuffer().put(bytes);
        MemorySegment part = arena.allocate(16, 8);
        part.set(ValueLayout.JAVA_LONG, 0, text.address());
        part.set(ValueLayout.JAVA_LONG, 8, bytes.length);
        MemorySegment message = arena.allocate(56, 8);
        message.set(ValueLayout.JAVA_LONG, 16, part.address());
        message.set(ValueLayout.JAVA_LONG, 24, 1);
        if (descriptor >= 0) {
            MemorySegment control = arena.allocate(24, 8);
            control.set(ValueLayout.JAVA_LONG, 0, 20);
            control.set(ValueLayout.JAVA_INT, 8, 1);
            control.set(ValueLayout.JAVA_INT, 12, 1);
            control.set(ValueLayout.JAVA_INT, 16, descriptor);
            message.set(ValueLayout.JAVA_LONG, 32, control.address());
            message.set(ValueLayout.JAVA_LONG, 40, 24);
        }
        assertEquals(bytes.length, Libc.call("sendmsg", socket, message.address(), 0));
    }

    private static JsonNode next(UnixConnection client) throws IOException {
        ByteBuffer bytes = ByteBuffer.allocate(64 << 10);
        while (bytes.position() == 0 || bytes.get(bytes.position() - 1) != '\n') {
            assertTrue(client.read(bytes) > 0);
        }
        return Json.parse(new String(bytes.array(), 0, bytes.position(), StandardCharsets.UTF_8));
    }
}
