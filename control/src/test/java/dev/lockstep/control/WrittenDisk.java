package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Test fixture: a daemon with a disk that a guest writes to, and a file of the same size.
abstract class WrittenDisk {
    static final int SIZE = 8 << 20;
    static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    final byte[] expected = new byte[SIZE];
    Monitored daemon;
    RemoteDevice client;

    /// Writes at random until stopped, and tracks the expected disk content.
    final class Guest {
        private final Random random;
        private final Thread thread;
        private volatile boolean ends;
        private final AtomicInteger writes = new AtomicInteger();
        private volatile boolean failed;

        Guest() {
            long seed = Seeds.get();
            System.out.println("guest: seed " + seed);
            random = new Random(seed);
            thread = Thread.ofPlatform().start(this::write);
        }

        private void write() {
            try {
                while (!ends) {
                    byte[] bytes = new byte[1 + random.nextInt(20_000)];
                    int offset = random.nextInt(SIZE - bytes.length);
                    if (random.nextInt(8) == 0) {
                        client.zero(offset, bytes.length, WriteFlag.NONE);
                    } else {
                        random.nextBytes(bytes);
                        client.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
                    }
                    System.arraycopy(bytes, 0, expected, offset, bytes.length);
                    int _ = writes.incrementAndGet();
                }
            } catch (BlockException e) {
                failed = true;
                throw new AssertionError(e);
            }
        }

        int writes() {
            return writes.get();
        }

        void stop() throws InterruptedException {
            ends = true;
            thread.join();
            assertTrue(!failed);
        }
    }

    @BeforeEach
    void serve() throws Exception {
        new Random(5).nextBytes(expected);
        Files.write(directory.resolve("source"), expected);
        try (RandomAccessFile target = new RandomAccessFile(file("target"), "rw")) {
            target.setLength(SIZE);
        }
        daemon = new Monitored(directory);
        for (String name : List.of("source", "target")) {
            run("blockdev-add", "{'driver': 'file', 'node-name': '%s', 'filename': '%s'}".formatted(name, file(name)));
        }
        run("block-export-add", "{'type': 'nbd', 'id': 'disk', 'node-name': 'source', 'writable': true}");
        client = daemon.connect("source");
    }

    @AfterEach
    void end() throws Exception {
        client.close();
        daemon.close();
    }

    String file(String name) {
        return directory.resolve(name).toString();
    }

    void run(String command, String arguments) throws Exception {
        JsonNode _ = daemon.run(command, arguments);
    }

    void awaitEvent(String name) {
        await().atMost(TIMEOUT)
                .until(() ->
                        daemon.events().stream().anyMatch(event -> event.name().equals(name)));
    }

    List<String> statuses() {
        return daemon.events().stream()
                .filter(event -> event.name().equals("JOB_STATUS_CHANGE"))
                .map(event -> event.data().get("status").asString())
                .toList();
    }

    void awaitDismissed() {
        await().atMost(TIMEOUT).until(() -> statuses().contains("null"));
    }

    byte[] seen() throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(SIZE);
        client.read(0, bytes);
        return bytes.array();
    }
}
