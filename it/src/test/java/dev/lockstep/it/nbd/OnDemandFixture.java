package dev.lockstep.it.nbd;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.client.RemoteServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;

/// The server and the clients of the tests of a directory and of private overlays.
abstract class OnDemandFixture {
    static final int BLOCK = 4096;
    static final int SIZE = 8 << 20;

    @TempDir
    Path directory;

    final Closer opened = new Closer();
    Lockstep server;

    @AfterEach
    void close() throws IOException {
        opened.close();
    }

    /// Starts the server on a Unix socket, with a monitor. Its temporary files go to `tmp`.
    void serve(Object... options) throws IOException {
        List<String> command = new ArrayList<>(List.of("nbd", "--socket=" + socket(), "--monitor=" + monitorAddress()));
        Arrays.stream(options).map(Object::toString).forEach(command::add);
        Path temporary = Files.createDirectories(directory.resolve("tmp"));
        server = opened.add(Lockstep.start(Map.of("TMPDIR", temporary.toString()), command.toArray(String[]::new)));
    }

    void stop() {
        assertEquals(0, server.terminate(), server::errors);
    }

    Path socket() {
        return directory.resolve("nbd.sock");
    }

    private String monitorAddress() {
        return "unix:" + directory.resolve("qmp.sock");
    }

    Monitor monitor() {
        return new Monitor(monitorAddress());
    }

    RemoteOptions options(String export) {
        return RemoteOptions.of(new NbdUri(new Address.Unix(socket()), export));
    }

    RemoteDevice connect(String export) throws BlockException {
        return opened.add(RemoteDevice.open(options(export)));
    }

    List<String> list() throws BlockException {
        try (RemoteServer remote = RemoteServer.connect(options(""))) {
            return remote.exports().stream().map(OptionReply.Server::name).toList();
        }
    }

    /// Asserts that an export cannot be opened, and that the server logs the cause.
    void assertFails(String export, String cause) {
        String message =
                assertThrows(BlockException.class, () -> connect(export)).getMessage();
        assertTrue(message.contains("the server's log has the cause"), message);
        await().untilAsserted(() -> assertTrue(server.errors().contains(cause), server::errors));
    }

    /// Waits until the monitor shows exactly these exports.
    void awaitExports(String... ids) {
        try (Monitor monitor = monitor()) {
            await().untilAsserted(() -> assertEquals(
                    List.of(ids),
                    monitor.execute("query-block-exports", "{}").findValuesAsString("id").stream()
                            .sorted()
                            .toList()));
        }
    }

    /// Waits until the server has no file below a directory open.
    void awaitClosed(Path parent) {
        await().ignoreExceptionsInstanceOf(IOException.class)
                .untilAsserted(() -> assertEquals(List.of(), openFilesIn(parent)));
    }

    /// Returns the server's descriptors of the files below a directory.
    List<Path> openFilesIn(Path parent) throws IOException {
        List<Path> found = new ArrayList<>();
        try (var descriptors = Files.list(Path.of("/proc/%d/fd".formatted(server.pid())))) {
            for (Path descriptor : descriptors.toList()) {
                if (Files.readSymbolicLink(descriptor).startsWith(parent)) {
                    found.add(descriptor);
                }
            }
        }
        return found;
    }

    Peer.Result backUp(String... options) {
        Stream<String> command =
                Stream.of("backup", "run", "--monitor=" + monitorAddress(), "--repo=" + directory + "/repo");
        return Lockstep.run(Stream.concat(command, Stream.of(options)).toArray(String[]::new));
    }

    static byte[] filled(int bytes, int value) {
        byte[] data = new byte[bytes];
        Arrays.fill(data, (byte) value);
        return data;
    }

    static void write(RemoteDevice disk, long offset, int value) throws BlockException {
        disk.write(offset, ByteBuffer.wrap(filled(BLOCK, value)), WriteFlag.NONE);
    }

    static void assertHolds(RemoteDevice disk, long offset, int value) throws BlockException {
        ByteBuffer read = ByteBuffer.allocate(BLOCK);
        disk.read(offset, read);
        assertEquals(ByteBuffer.wrap(filled(BLOCK, value)), read.flip(), "%d at %d".formatted(value, offset));
    }
}
