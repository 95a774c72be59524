package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;

/// Tests commit on backing chains opened as libvirt does, with a separate node for each image and each file.
@NeedsPeers
class CommitTest {
    private static final int MIB = 1 << 20;

    @TempDir
    private Path directory;

    private Monitored daemon;

    @BeforeEach
    void start() throws Exception {
        daemon = new Monitored(directory);
    }

    @AfterEach
    void end() throws Exception {
        daemon.close();
    }

    /// @param lengths the image sizes in MiB, base first
    @ParameterizedTest
    @CsvSource({"'2 4 4'", "'4 2 4'", "'4 4 2'", "'4 2 2'", "'2 4 2'", "'2 2 4'"})
    void the_guest_sees_the_same_data_for_any_image_sizes(String lengths) throws Exception {
        for (String job : new String[] {
            "block-commit 'top-node': 'b'", "block-commit 'top-node': 'c'", "block-stream 'on-error': 'report'"
        }) {
            open(lengths, "'auto-read-only': true");
            ByteBuffer before = seen();
            finish(job.split(" ", 2)[0], job.split(" ", 2)[1]);
            ByteBuffer after = seen();
            assertEquals(before, after.slice(0, before.limit()), job);
            int longest = Math.max(before.limit(), Integer.parseInt(lengths.substring(0, 1)) * MIB);
            assertEquals(job.endsWith("'c'") ? longest : before.limit(), after.limit(), job);
            daemon.close();
            daemon = new Monitored(directory);
        }
    }

    @Test
    void a_base_can_be_reopened_for_writing_after_a_commit() throws Exception {
        open("2 2 2", "'auto-read-only': true");
        finish("block-commit", "'top-node': 'b'");
        run("blockdev-reopen", "{'options': [%s]}".formatted(image("a", false, "null")));
        run("block-dirty-bitmap-add", "{'node': 'a', 'name': 'checkpoint', 'persistent': true}");
        run("blockdev-reopen", "{'options': [%s]}".formatted(image("a", true, "null")));
        assertTrue(Host.run("qemu-img", "info", "-U", file("a")).contains("checkpoint"));
    }

    @Test
    void an_image_with_a_read_only_file_accepts_a_commit_but_cannot_be_reopened_writable_alone() throws Exception {
        open("2 2 2", "'read-only': true");
        finish("block-commit", "'top-node': 'b'");
        String refusal = daemon.refusal("blockdev-reopen", "{'options': [%s]}".formatted(image("a", false, "null")));
        assertTrue(refusal.contains("reopen the file too"), refusal);
    }

    @Test
    void the_bitmaps_beside_a_raw_base_record_a_commit() throws Exception {
        Host.run("qemu-img", "create", "-f", "raw", file("a"), "2M");
        Host.run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", "a", file("c"));
        Host.run("qemu-io", "-c", "write 0 64k", file("c"));
        String node = "{'driver': '%s', 'node-name': '%s', %s 'file': {'driver': 'file', 'filename': '%s'}}";
        run("blockdev-add", node.formatted("raw", "a", "", file("a")));
        run("block-dirty-bitmap-add", "{'node': 'a', 'name': 'since', 'persistent': true}");
        run("blockdev-del", "{'node-name': 'a'}");
        run("blockdev-add", node.formatted("qcow2", "c", "'backing': {'node-name': 'a'},", file("c")));
        finish("block-commit", "'top-node': 'c'");
        run("blockdev-del", "{'node-name': 'c'}");
        run("blockdev-add", node.formatted("raw", "a", "", file("a")));
        assertEquals(
                64 << 10,
                daemon.run("query-named-block-nodes", "{}").findPath("count").asInt());
    }

    @Test
    void a_snapshot_above_a_filter_lets_other_readers_open_the_image_below_it() throws Exception {
        Host.run("qemu-img", "create", "-f", "qcow2", file("a"), "1M");
        Host.run("qemu-io", "-c", "write -P 7 0 1M", file("a"));
        Host.run("qemu-img", "create", "-f", "qcow2", "-F", "qcow2", "-b", "a", file("b"));
        run("blockdev-add", """
            {'driver': 'copy-on-read', 'node-name': 'c',
             'file': {'driver': 'qcow2', 'file': {'driver': 'file', 'filename': '%s'}}}\
            """.formatted(file("b")));
        run("block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'c', 'writable': true}");
        run("blockdev-snapshot-sync", "{'device': 'e', 'snapshot-file': '%s'}".formatted(file("top")));
        Host.run("qemu-io", "-r", "-c", "read -P 7 0 1M", file("b"));
        assertEquals(7, seen().get(0));
    }

    /// Opens and exports the chain `c` above `b` above `a`, with distinct data in each image.
    ///
    /// @param lowest the options for the file of `a`
    private void open(String lengths, String lowest) throws Exception {
        int[] mib = Arrays.stream(lengths.split(" ", -1))
                .mapToInt(Integer::parseInt)
                .toArray();
        for (int layer = 0; layer < 3; layer++) {
            String name = "abc".substring(layer, layer + 1);
            String below = layer == 0 ? "" : "abc".substring(layer - 1, layer);
            Host.run("qemu-img create -f qcow2 %s%s %dM"
                    .formatted(layer == 0 ? "" : "-F qcow2 -b " + below + " ", file(name), mib[layer])
                    .split(" "));
            Host.run(
                    "qemu-io",
                    "-c",
                    "write -P %d 0 %d".formatted(layer + 1, (mib[layer] * MIB) >> (2 * layer)),
                    file(name));
            run(
                    "blockdev-add",
                    "{'driver': 'file', 'node-name': '%s-file', 'filename': '%s', %s}"
                            .formatted(name, file(name), layer == 0 ? lowest : "'auto-read-only': true"));
            run("blockdev-add", image(name, layer < 2, layer == 0 ? "null" : "'" + below + "'"));
        }
        run("block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'c', 'writable': true}");
    }

    private static String image(String name, boolean readOnly, String backing) {
        return "{'driver': 'qcow2', 'node-name': '%s', 'file': '%s-file', 'read-only': %s, 'backing': %s}"
                .formatted(name, name, readOnly, backing);
    }

    /// Runs a job down to `a`.
    private void finish(String command, String arguments) throws Exception {
        run(
                command,
                "{'job-id': 'j', 'device': 'c', 'base-node': 'a', 'auto-dismiss': false, %s}".formatted(arguments));
        if (arguments.endsWith("'c'")) {
            JsonNode _ = awaitJob("ready");
            run("job-complete", "{'id': 'j'}");
        }
        assertEquals("", awaitJob("concluded").path("error").asString());
    }

    private JsonNode awaitJob(String status) {
        return await().atMost(Duration.ofMinutes(1))
                .until(
                        () -> daemon.run("query-jobs", "{}").path(0),
                        job -> job.path("status").asString().equals(status));
    }

    private ByteBuffer seen() throws Exception {
        try (RemoteDevice guest = daemon.connect("c")) {
            ByteBuffer bytes = ByteBuffer.allocate((int) guest.size());
            guest.read(0, bytes);
            return bytes.flip();
        }
    }

    private String file(String name) {
        return directory.resolve(name).toString();
    }

    private void run(String command, String arguments) throws Exception {
        JsonNode _ = daemon.run(command, arguments);
    }
}
