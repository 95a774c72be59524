package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.image.DiskAgent;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Base of tests that drive an in-process daemon with images in a temporary directory.
abstract class DaemonFixture {
    static final int SIZE = 1 << 20;

    @TempDir
    @SuppressWarnings("NullAway.Init")
    Path directory;

    @SuppressWarnings("NullAway.Init")
    Monitored daemon;

    @BeforeEach
    void startDaemon() throws Exception {
        daemon = new Monitored(directory, agents());
    }

    @AfterEach
    void stopDaemon() throws IOException {
        daemon.close();
    }

    DiskAgent.Maker agents() {
        return DiskAgent.Maker.NONE;
    }

    /// Runs a command. In the arguments, `@` stands for the directory and `'` for a quotation mark.
    @SuppressWarnings("CanIgnoreReturnValueSuggester")
    JsonNode run(String command, String arguments) throws Exception {
        return daemon.run(command, arguments.replace("@", directory + "/"));
    }

    String refusal(String command, String arguments) {
        return daemon.refusal(command, arguments.replace("@", directory + "/"));
    }

    void assertRejected(String reason, String command, String arguments) {
        String message = refusal(command, arguments);
        assertTrue(message.contains(reason), message);
    }

    /// Adds a node; `options` has no braces.
    void add(String name, String driver, String options) throws Exception {
        run("blockdev-add", "{'node-name': '%s', 'driver': '%s', %s}".formatted(name, driver, options));
    }

    /// Creates a sparse file and adds a `file` node of the same name.
    void addFile(String name, long bytes) throws Exception {
        try (RandomAccessFile file =
                new RandomAccessFile(directory.resolve(name).toFile(), "rw")) {
            file.setLength(bytes);
        }
        add(name, "file", "'filename': '@%s'".formatted(name));
    }

    /// Creates an image without a backing file name and adds a node of the same name.
    void addImage(String name, String format, long bytes, String options) throws Exception {
        addFile(name + ".img", 0);
        assertEquals("", create("'driver': '%s', 'file': '%s.img', 'size': %d".formatted(format, name, bytes)));
        add(name, format, "'file': '%s.img'%s".formatted(name, options.isEmpty() ? "" : ", " + options));
    }

    /// Runs `blockdev-create` to its end and returns the job's error, or an empty string.
    String create(String options) throws Exception {
        run("blockdev-create", "{'job-id': 'j', 'options': {%s}}".formatted(options));
        return dismiss();
    }

    /// Waits for job `j` to conclude, dismisses it and returns its error, or an empty string.
    String dismiss() throws Exception {
        String error = awaitStatus("concluded").path("error").asString();
        run("job-dismiss", "{'id': 'j'}");
        return error;
    }

    /// Runs a job to its end, completing it once it is ready, and returns its error.
    String runJob(String command, String arguments, boolean completes) throws Exception {
        run(command, "{'job-id': 'j', 'auto-dismiss': false, %s}".formatted(arguments));
        if (completes) {
            awaitStatus("ready");
            run("job-complete", "{'id': 'j'}");
        }
        return dismiss();
    }

    JsonNode awaitStatus(String status) {
        return await().atMost(Duration.ofMinutes(1))
                .pollDelay(Duration.ZERO)
                .pollInterval(Duration.ofMillis(2))
                .until(
                        () -> run("query-jobs", "{}").path(0),
                        job -> job.path("status").asString().equals(status));
    }

    static String exportOf(String id, String node) {
        return "{'type': 'nbd', 'id': '%s', 'name': '%s', 'node-name': '%s', 'writable': true}".formatted(id, id, node);
    }

    void export(String id, String node) throws Exception {
        run("block-export-add", exportOf(id, node));
    }

    /// Writes 64 KiB of one value through an export.
    void write(String export, long offset, int value) throws IOException {
        byte[] bytes = new byte[64 << 10];
        Arrays.fill(bytes, (byte) value);
        try (RemoteDevice disk = daemon.connect(export)) {
            disk.write(offset, ByteBuffer.wrap(bytes), WriteFlag.DURABLE);
        }
    }

    int read(String export, long offset) throws IOException {
        try (RemoteDevice disk = daemon.connect(export)) {
            ByteBuffer bytes = ByteBuffer.allocate(512);
            disk.read(offset, bytes);
            return bytes.get(0);
        }
    }

    JsonNode node(String name) throws Exception {
        return run("query-named-block-nodes", "{'flat': true}")
                .valueStream()
                .filter(node -> node.get("node-name").asString().equals(name))
                .findFirst()
                .orElseThrow();
    }
}
