package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;

/// Tests that an open disk keeps using its files after they are moved and other files take their names.
class MovedFileTest {
    private static final int SIZE = 1 << 20;

    @TempDir
    private Path directory;

    @Slow
    @ParameterizedTest
    @CsvSource({"raw, false", "raw, true", "qcow2, false", "qcow2, true"})
    void a_disk_keeps_its_files_after_they_are_renamed(String format, boolean replaced) throws Exception {
        Path base = Files.write(directory.resolve("base"), new byte[SIZE]);
        if (format.equals("qcow2")) {
            makeOverlay(base);
        }
        boolean partly = format.equals("qcow2") && !replaced;
        Path disk = directory.resolve(format.equals("raw") ? "base" : "disk");
        try (Monitored daemon = new Monitored(directory)) {
            run(
                    daemon,
                    "blockdev-add",
                    "{'driver': '%s', 'node-name': 'd', 'file': {'driver': 'file', 'filename': '%s'}}"
                            .formatted(format, disk));
            run(daemon, "block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'd', 'writable': true}");
            try (RemoteDevice client = daemon.connect("d")) {
                write(client, 1);
                move(base, replaced);
                if (!disk.equals(base)) {
                    move(disk, replaced);
                }
                run(
                        daemon,
                        "blockdev-snapshot-sync",
                        "{'device': 'e', 'snapshot-file': '%s', 'snapshot-node-name': 'o'}"
                                .formatted(directory.resolve("top")));
                assertEquals(1, read(client));
                write(client, 2);
                if (partly) {
                    run(
                            daemon,
                            "change-backing-file",
                            "{'device': 'e', 'image-node-name': 'd', 'backing-file': 'later'}");
                }
                run(
                        daemon,
                        "block-commit",
                        "{'job-id': 'j', 'device': 'o'%s}".formatted(partly ? ", 'base-node': 'd'" : ""));
                await().atMost(Duration.ofMinutes(1))
                        .until(() -> daemon.events().stream()
                                .anyMatch(each -> each.name().equals("BLOCK_JOB_READY")));
                run(daemon, "block-job-complete", "{'device': 'j'}");
                await().atMost(Duration.ofMinutes(1))
                        .until(() -> daemon.run("query-jobs", "{}").isEmpty());
                assertEquals(2, read(client));
                write(client, 3);
            }
        }
        for (Path file : new Path[] {base, disk}) {
            assertEquals(replaced, Files.exists(file));
            if (replaced) {
                assertArrayEquals(foreign(), Files.readAllBytes(file));
            }
        }
        assertEquals(partly ? 0 : 3, Files.readAllBytes(moved(base))[0]);
    }

    /// Creates an image with `base` as its backing file.
    private void makeOverlay(Path base) throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            run(daemon, "blockdev-add", "{'driver': 'file', 'node-name': 'b', 'filename': '%s'}".formatted(base));
            run(
                    daemon,
                    "blockdev-snapshot-sync",
                    "{'node-name': 'b', 'snapshot-file': '%s', 'snapshot-node-name': 'o'}"
                            .formatted(directory.resolve("disk")));
        }
    }

    private static void move(Path file, boolean replaced) throws IOException {
        Path _ = Files.move(file, moved(file));
        if (replaced) {
            Path _ = Files.write(file, foreign());
        }
    }

    private static Path moved(Path file) {
        return file.resolveSibling(file.getFileName() + ".moved");
    }

    private static byte[] foreign() {
        byte[] bytes = new byte[SIZE];
        Arrays.fill(bytes, (byte) 9);
        return bytes;
    }

    private static void run(Monitored daemon, String command, String arguments) throws Exception {
        JsonNode _ = daemon.run(command, arguments);
    }

    private static void write(RemoteDevice client, int value) throws IOException {
        client.write(0, ByteBuffer.wrap(new byte[] {(byte) value}), WriteFlag.NONE);
    }

    private static int read(RemoteDevice client) throws IOException {
        ByteBuffer bytes = ByteBuffer.allocate(1);
        client.read(0, bytes);
        return bytes.get(0);
    }
}
