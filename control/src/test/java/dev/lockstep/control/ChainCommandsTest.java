package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

class ChainCommandsTest {
    @TempDir
    private Path directory;

    /// @param graceful whether the job completes successfully, leaving only the disk's images
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_base_is_read_only_again_when_a_commit_into_it_is_cancelled(boolean graceful) throws Exception {
        Path base = Files.write(directory.resolve("base"), new byte[1 << 20]);
        try (Monitored daemon = new Monitored(directory)) {
            run(
                    daemon,
                    "blockdev-add",
                    "{'driver': 'raw', 'node-name': 'base', 'file': {'driver': 'file', 'filename': '%s'}}"
                            .formatted(base));
            run(
                    daemon,
                    "blockdev-snapshot-sync",
                    "{'node-name': 'base', 'snapshot-file': '%s', 'snapshot-node-name': 'top'}"
                            .formatted(directory.resolve("top")));
            assertTrue(isReadOnly(daemon, base));
            run(daemon, "block-commit", "{'job-id': 'j', 'device': 'top'}");
            assertFalse(isReadOnly(daemon, base));
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> daemon.events().stream()
                            .anyMatch(each -> each.name().equals("BLOCK_JOB_READY")));
            run(daemon, "block-job-cancel", "{'device': 'j', 'force': %s}".formatted(!graceful));
            awaitNoJob(daemon);
            assertTrue(isReadOnly(daemon, base));
        }
    }

    @Test
    void images_are_committed_into_an_explicitly_added_node() throws Exception {
        Path base = Files.write(directory.resolve("base"), new byte[1 << 20]);
        try (Monitored daemon = new Monitored(directory)) {
            chain(daemon, base, "low", "int", "top");
            run(
                    daemon,
                    "blockdev-add",
                    "{'driver': 'qcow2', 'node-name': 'low', 'file': {'driver': 'file', 'filename': '%s'}}"
                            .formatted(directory.resolve("low")));
            run(daemon, "blockdev-add", """
                {'driver': 'qcow2', 'node-name': 'top', 'read-only': true, 'file': {'driver': 'file', 'filename': '%s'},
                 'backing': {'node-name': 'int', 'backing': 'low'}}\
                """.formatted(directory.resolve("top")));
            run(daemon, "block-commit", """
                {'job-id': 'j', 'device': 'top', 'top-node': 'int', 'base-node': 'low',
                 'auto-dismiss': false}\
                """);
            awaitStatus(daemon, "concluded");
            assertEquals("", job(daemon).path("error").asString());
        }
    }

    @Test
    @NeedsPeers
    void images_are_found_by_the_relative_backing_names_in_their_overlays() throws Exception {
        Host.run("qemu-img", "create", "-f", "qcow2", directory.resolve("low").toString(), "1M");
        // A backing file outside its overlay's directory is followed because every user may read it.
        Files.setAttribute(directory, "unix:mode", 0755);
        Path inner = Files.createDirectory(directory.resolve("inner"));
        Host.run("qemu-img", "create", "-f", "qcow2", "-F", "qcow2", "-b", "../low", inner + "/mid");
        Host.run("qemu-img", "create", "-f", "qcow2", "-F", "qcow2", "-b", "mid", inner + "/top");
        try (Monitored daemon = new Monitored(directory)) {
            run(daemon, "blockdev-add", """
                {'driver': 'qcow2', 'node-name': 'top', 'file': {'driver': 'file', 'filename': '%s/top'},
                 'backing': {'node-name': 'mid'}}\
                """.formatted(inner));
            run(
                    daemon,
                    "change-backing-file",
                    "{'device': 'top', 'image-node-name': 'mid', 'backing-file': './../low'}");
            run(
                    daemon,
                    "block-commit",
                    "{'job-id': 'j', 'device': 'top', 'top': 'mid', 'base': '../low', 'auto-dismiss': false}");
            awaitStatus(daemon, "concluded");
            assertEquals("", job(daemon).path("error").asString());
        }
        assertTrue(Files.readString(inner.resolve("mid"), StandardCharsets.ISO_8859_1)
                .contains("./../low"));
        Files.delete(inner.resolve("mid"));
        Host.run("qemu-io", "-c", "read 0 1M", inner + "/top");
    }

    @Test
    void a_filter_above_the_committed_image_is_kept() throws Exception {
        Path base = Files.write(directory.resolve("base"), new byte[1 << 20]);
        try (Monitored daemon = new Monitored(directory)) {
            chain(daemon, base, "top");
            run(daemon, "blockdev-add", """
                {'driver': 'copy-on-read', 'node-name': 'filter', 'file': {'driver': 'qcow2', 'node-name': 'top',
                 'file': {'driver': 'file', 'filename': '%s'}}}\
                """.formatted(directory.resolve("top")));
            run(daemon, "block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'filter', 'writable': true}");
            run(daemon, "block-commit", "{'job-id': 'j', 'device': 'filter', 'top-node': 'top'}");
            awaitStatus(daemon, "ready");
            run(daemon, "job-complete", "{'id': 'j'}");
            awaitNoJob(daemon);
            assertEquals(
                    "filter",
                    daemon.run("query-block-exports", "{}").at("/0/node-name").asString());
            assertFalse(daemon.run("query-named-block-nodes", "{}")
                    .findValuesAsString("node-name")
                    .contains("top"));
        }
    }

    /// @param released the image that drops its backing image while the stream waits to finish
    @ParameterizedTest
    @CsvSource({"mid, , top", "top, low, mid"})
    @NeedsPeers
    void a_stream_completes_although_an_overlay_drops_its_backing_image(
            String streamed, @Nullable String base, String released) throws Exception {
        String disk = "null";
        String shorter = "null";
        for (String name : List.of("low", "mid", "top")) {
            Path file = directory.resolve(name);
            Host.run("qemu-img", "create", "-f", "qcow2", file.toString(), "1M");
            String image =
                    "{'driver': 'qcow2', 'node-name': '%s', 'file': {'driver': 'file', 'filename': '%s'}, 'backing': "
                            .formatted(name, file);
            disk = image + disk + "}";
            shorter = image + (name.equals(released) ? "null" : shorter) + "}";
        }
        try (Monitored daemon = new Monitored(directory)) {
            run(daemon, "blockdev-add", disk);
            run(daemon, "block-stream", """
                {'job-id': 'j', 'device': '%s', %s 'auto-finalize': false, 'auto-dismiss': false}\
                """.formatted(
                            streamed, base == null ? "" : "'base-node': '%s',".formatted(base)));
            run(daemon, "blockdev-reopen", "{'options': [%s]}".formatted(shorter));
            awaitStatus(daemon, "pending");
            run(daemon, "job-finalize", "{'id': 'j'}");
            awaitStatus(daemon, "concluded");
            assertEquals("", job(daemon).path("error").asString());
        }
    }

    @Test
    void stream_and_commit_work_on_an_implicitly_opened_backing_image() throws Exception {
        Path base = Files.write(directory.resolve("base"), new byte[1 << 20]);
        try (Monitored daemon = new Monitored(directory)) {
            chain(daemon, base, "low", "mid", "high", "top");
            run(daemon, "blockdev-add", """
                {'driver': 'qcow2', 'node-name': 'top', 'file': {'driver': 'file', 'filename': '%s'},
                 'backing': {'node-name': 'high',
                 'backing': {'node-name': 'mid', 'backing': {'node-name': 'low'}}}}\
                """.formatted(directory.resolve("top")));
            run(daemon, "block-commit", """
                {'job-id': 'merge', 'device': 'top', 'top-node': 'mid', 'base-node': 'low',
                 'filter-node-name': 'merging', 'auto-finalize': false}\
                """);
            assertEquals(
                    "Cannot freeze 'backing' link to 'merging'",
                    daemon.refusal("block-stream", "{'job-id': 'fill', 'device': 'high', 'base-node': 'mid'}"));
            awaitStatus(daemon, "pending");
            run(daemon, "job-finalize", "{'id': 'merge'}");
            awaitNoJob(daemon);
            run(daemon, "block-stream", "{'job-id': 'fill', 'device': 'high'}");
            awaitNoJob(daemon);
            assertEquals(
                    List.of("high", "top"),
                    Stream.of("top", "high", "mid", "low")
                            .filter(name -> exists(daemon, name))
                            .sorted()
                            .toList());
            assertTrue(isReadOnly(daemon, directory.resolve("high")));
            assertFalse(daemon.events().stream().anyMatch(event -> event.data().has("error")));
        }
    }

    @RepeatedTest(40)
    @Slow
    void a_stream_and_a_commit_below_it_that_finish_together_leave_one_chain() throws Exception {
        Path base = Files.write(directory.resolve("base"), new byte[1 << 20]);
        try (Monitored daemon = new Monitored(directory)) {
            chain(daemon, base, "low", "mid", "high", "next", "top");
            run(daemon, "blockdev-add", """
                {'driver': 'qcow2', 'node-name': 'top', 'file': {'driver': 'file', 'filename': '%s'},
                 'backing': {'node-name': 'next', 'backing': {'node-name': 'high',
                 'backing': {'node-name': 'mid', 'backing': {'node-name': 'low'}}}}}\
                """.formatted(directory.resolve("top")));
            run(daemon, "block-commit", """
                {'job-id': 'merge', 'device': 'top', 'top-node': 'mid', 'base-node': 'low',
                 'filter-node-name': 'merging', 'auto-finalize': false}\
                """);
            run(
                    daemon,
                    "block-stream",
                    "{'job-id': 'fill', 'device': 'next', 'base-node': 'merging', 'auto-finalize': false}");
            awaitEvents(daemon, "BLOCK_JOB_PENDING", 2);
            run(daemon, "job-finalize", "{'id': 'merge'}");
            run(daemon, "job-finalize", "{'id': 'fill'}");
            awaitEvents(daemon, "BLOCK_JOB_COMPLETED", 2);
            awaitNoJob(daemon);
            assertFalse(daemon.events().stream().anyMatch(event -> event.data().has("error")));
            for (JsonNode node : daemon.run("query-named-block-nodes", "{}")) {
                if (node.get("node-name").asString().equals("next")) {
                    assertEquals(
                            directory.resolve("low").toString(),
                            node.at("/image/backing-image/filename").asString());
                }
            }
        }
    }

    @Test
    void a_stream_into_a_read_only_file_is_rejected() throws Exception {
        Path base = Files.write(directory.resolve("base"), new byte[1 << 20]);
        try (Monitored daemon = new Monitored(directory)) {
            chain(daemon, base, "top");
            run(daemon, "blockdev-add", """
                {'driver': 'qcow2', 'node-name': 'top', 'read-only': true,
                 'file': {'driver': 'file', 'filename': '%s', 'read-only': true}}\
                """.formatted(directory.resolve("top")));
            assertEquals("Block node is read-only", daemon.refusal("block-stream", "{'job-id': 'j', 'device': 'top'}"));
            assertTrue(isReadOnly(daemon, directory.resolve("top")));
        }
    }

    /// Creates a backing chain of images on top of a base, and closes them.
    private void chain(Monitored daemon, Path base, String... names) throws Exception {
        run(daemon, "blockdev-add", "{'driver': 'file', 'node-name': 'base', 'filename': '%s'}".formatted(base));
        String below = "base";
        for (String name : names) {
            run(
                    daemon,
                    "blockdev-snapshot-sync",
                    "{'node-name': '%s', 'snapshot-file': '%s', 'snapshot-node-name': '%s'}"
                            .formatted(below, directory.resolve(name), name));
            below = name;
        }
        for (String name : List.of(names).reversed()) {
            run(daemon, "blockdev-del", "{'node-name': '%s'}".formatted(name));
        }
        run(daemon, "blockdev-del", "{'node-name': 'base'}");
    }

    private static boolean exists(Monitored daemon, String name) {
        try {
            for (JsonNode node : daemon.run("query-named-block-nodes", "{'flat': true}")) {
                if (node.get("node-name").asString().equals(name)) {
                    return true;
                }
            }
            return false;
        } catch (IOException | InterruptedException e) {
            throw new AssertionError(e);
        }
    }

    private static void awaitStatus(Monitored daemon, String status) {
        await().atMost(Duration.ofMinutes(1))
                .until(() -> job(daemon).path("status").asString().equals(status));
    }

    private static void awaitEvents(Monitored daemon, String name, int count) {
        await().atMost(Duration.ofMinutes(1))
                .until(() -> daemon.events().stream()
                                .filter(event -> event.name().equals(name))
                                .count()
                        == count);
    }

    private static void awaitNoJob(Monitored daemon) {
        await().atMost(Duration.ofMinutes(1))
                .until(() -> daemon.run("query-jobs", "{}").isEmpty());
    }

    private static JsonNode job(Monitored daemon) throws Exception {
        return daemon.run("query-jobs", "{}").path(0);
    }

    private static void run(Monitored daemon, String command, String arguments) throws Exception {
        JsonNode _ = daemon.run(command, arguments);
    }

    private static boolean isReadOnly(Monitored daemon, Path file) throws Exception {
        for (JsonNode node : daemon.run("query-named-block-nodes", "{'flat': true}")) {
            if (node.get("drv").asString().equals("file")
                    && node.get("file").asString().equals(file.toString())) {
                return node.get("ro").asBoolean();
            }
        }
        throw new AssertionError("no node has " + file);
    }
}
