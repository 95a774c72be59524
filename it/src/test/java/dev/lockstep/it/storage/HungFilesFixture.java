package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.storage.HangingFileSystem.Kind;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.InputStream;
import java.io.RandomAccessFile;
import java.net.HttpURLConnection;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.awaitility.core.ThrowingRunnable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// The set-up of the tests with a [HangingFileSystem]: its mount, the servers and their clients.
public abstract class HungFilesFixture {
    static final int BLOCK = 4096;

    /// More requests than a server has carriers, or I/O threads for one file.
    static final int QUEUE = 48;

    @TempDir
    public Path directory;

    public final Closer opened = new Closer();
    final Random random = new Random(Seeds.get());
    public HangingFileSystem files;

    @AfterEach
    void close() throws IOException {
        try (opened) {
            files.thaw();
        }
    }

    /// A queue of writes in flight.
    public final class Writes {
        private final RemoteDevice client;
        private final byte[] data = new byte[QUEUE * BLOCK];
        private final List<Pending> pending = new ArrayList<>();

        Writes(RemoteDevice client) throws BlockException {
            this.client = client;
            random.nextBytes(data);
            for (int at = 0; at < data.length; at += BLOCK) {
                pending.add(client.startWrite(at, ByteBuffer.wrap(data, at, BLOCK), WriteFlag.NONE));
            }
        }

        public void verify() throws BlockException {
            for (Pending write : pending) {
                write.await();
            }
            client.flush();
            ByteBuffer read = ByteBuffer.allocate(data.length);
            client.read(0, read);
            assertEquals(ByteBuffer.wrap(data), read.flip());
        }
    }

    public Writes hangUnderWrites(String uri) throws BlockException {
        RemoteDevice client = connect(uri);
        new Writes(client).verify();
        files.hang();
        return new Writes(client);
    }

    public void checkServes(String uri) throws BlockException {
        new Writes(connect(uri)).verify();
    }

    RemoteDevice connect(String uri) throws BlockException {
        return opened.add(RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri))));
    }

    public void mount(Kind kind) throws IOException {
        files = opened.add(new HangingFileSystem(directory, kind));
    }

    /// Creates the file for a FUSE export, whose mount remains when its server is killed.
    Path mountpoint(Path file) throws IOException {
        opened.add((AutoCloseable) () -> Peer.run("umount", "--lazy", file.toString()));
        return Files.createFile(file);
    }

    String quorum() throws IOException {
        return "quorum:2/3,io-timeout=4:%s:%s:%s"
                .formatted(image(files.root, "a"), image(directory, "b"), image(directory, "c"));
    }

    Lockstep serve(int port, String... more) {
        List<String> command = new ArrayList<>(List.of(
                "nbd",
                "-t",
                "-e0",
                "--socket=" + directory.resolve("nbd.sock"),
                "--monitor=" + socket("qmp.sock"),
                "--metrics=" + port));
        command.addAll(List.of(more));
        return opened.add(Lockstep.start(command.toArray(String[]::new)));
    }

    public static Path image(Path parent, String name) throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(parent.resolve(name).toFile(), "rw")) {
            file.setLength(8 << 20);
        }
        return parent.resolve(name);
    }

    public String socket(String name) {
        return "unix:" + directory.resolve(name);
    }

    public String uri(String server, String export) {
        return "nbd+unix:///%s?socket=%s.sock".formatted(export, directory.resolve(server));
    }

    public JsonNode query(String socket, String command) {
        try (Monitor monitor = new Monitor(socket(socket))) {
            return monitor.execute(command, "{}");
        }
    }

    public static void awaitHealth(int port, String pattern) {
        eventually(() -> {
            String health = health(port);
            assertTrue(health.matches(pattern), health);
        });
    }

    static String health(int port) throws IOException {
        HttpURLConnection request = (HttpURLConnection) URI.create("http://127.0.0.1:%d/healthz".formatted(port))
                .toURL()
                .openConnection();
        try (InputStream body = request.getResponseCode() == HttpURLConnection.HTTP_OK
                ? request.getInputStream()
                : request.getErrorStream()) {
            return new String(body.readAllBytes(), StandardCharsets.UTF_8).strip();
        }
    }

    public static void eventually(ThrowingRunnable assertion) {
        await().atMost(Duration.ofMinutes(1))
                .pollInterval(Duration.ofMillis(500))
                .ignoreExceptionsInstanceOf(IOException.class)
                .untilAsserted(assertion);
    }
}
