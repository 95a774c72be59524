package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.image.UserObjects;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;

/// Tests dirty bitmaps on nodes other than qcow2 images, and across several nodes.
class NodeBitmapsTest {
    private static final int SIZE = 1 << 20;
    private static final int KIB = 1024;

    @TempDir
    private Path directory;

    private Monitored daemon;
    private RemoteDevice client;

    @BeforeEach
    void serve() throws Exception {
        daemon = new Monitored(directory);
        for (String name : List.of("disk", "other")) {
            try (RandomAccessFile file =
                    new RandomAccessFile(directory.resolve(name).toString(), "rw")) {
                file.setLength(SIZE);
            }
            run(
                    "blockdev-add",
                    "{'driver': 'file', 'node-name': '%s', 'filename': '%s'}".formatted(name, directory.resolve(name)));
        }
        run("block-export-add", "{'type': 'nbd', 'id': 'e0', 'node-name': 'disk', 'writable': true}");
        client = daemon.connect("disk");
    }

    @AfterEach
    void end() throws Exception {
        client.close();
        daemon.close();
    }

    private void run(String command, String arguments) throws Exception {
        JsonNode _ = daemon.run(command, arguments);
    }

    private void write(int offset, int length) throws Exception {
        client.write(offset, ByteBuffer.allocate(length), WriteFlag.NONE);
    }

    /// Returns the name, dirty byte count and flags of each bitmap, as the query commands report them.
    private List<String> bitmaps(String node) throws Exception {
        List<String> found = new ArrayList<>();
        for (JsonNode each : daemon.run("query-named-block-nodes", "{}")) {
            if (each.get("node-name").asString().equals(node) && each.has("dirty-bitmaps")) {
                for (JsonNode one : each.get("dirty-bitmaps")) {
                    found.add("%s %d%s%s%s"
                            .formatted(
                                    one.path("name").asString(),
                                    one.get("count").asLong() / KIB,
                                    one.get("recording").asBoolean() ? " recording" : "",
                                    one.get("busy").asBoolean() ? " busy" : "",
                                    one.get("persistent").asBoolean() ? " kept" : ""));
                }
            }
        }
        return found;
    }

    @Test
    void any_node_supports_bitmaps_that_record_from_their_creation() throws Exception {
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'first', 'granularity': 4096}");
        write(0, 4096);
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'second'}");
        write(4096, 1);
        client.zero(100 * KIB, 8 * KIB, WriteFlag.NONE);
        run("block-dirty-bitmap-disable", "{'node': 'disk', 'name': 'first'}");
        write(500 * KIB, 1);
        assertEquals(List.of("second 192 recording", "first 16"), bitmaps("disk"));
        run("block-dirty-bitmap-clear", "{'node': 'disk', 'name': 'second'}");
        run("block-dirty-bitmap-remove", "{'node': 'disk', 'name': 'first'}");
        assertEquals(List.of("second 0 recording"), bitmaps("disk"));
        assertEquals(
                "Dirty bitmap 'first' not found",
                daemon.refusal("block-dirty-bitmap-clear", "{'node': 'disk', 'name': 'first'}"));
    }

    @Test
    void bitmaps_of_other_nodes_can_be_merged() throws Exception {
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'a', 'granularity': 4096}");
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'b', 'granularity': 512}");
        run("block-dirty-bitmap-add", "{'node': 'other', 'name': 'all', 'disabled': true}");
        write(130 * KIB, 512);
        run(
                "block-dirty-bitmap-merge",
                "{'node': 'other', 'target': 'all', 'bitmaps': [{'node': 'disk', 'name': 'b'}]}");
        run("block-dirty-bitmap-merge", "{'node': 'disk', 'target': 'b', 'bitmaps': ['a']}");
        assertEquals(List.of("all 64"), bitmaps("other"));
        assertEquals(List.of("b 4 recording", "a 4 recording"), bitmaps("disk"));
    }

    @Test
    void a_failed_transaction_leaves_every_bitmap_unchanged() throws Exception {
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'a'}");
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'b', 'disabled': true}");
        write(0, 1);
        JsonNode hash = daemon.run("x-debug-block-dirty-bitmap-sha256", "{'node': 'disk', 'name': 'b'}");
        daemon.refusal("transaction", """
            {'actions': [
              {'type': 'block-dirty-bitmap-merge',
               'data': {'node': 'disk', 'target': 'b', 'bitmaps': ['a']}},
              {'type': 'block-dirty-bitmap-clear', 'data': {'node': 'disk', 'name': 'a'}},
              {'type': 'block-dirty-bitmap-add', 'data': {'node': 'disk', 'name': 'c'}},
              {'type': 'block-dirty-bitmap-remove', 'data': {'node': 'disk', 'name': 'a'}},
              {'type': 'abort', 'data': {}}]}\
            """);
        assertEquals(List.of("b 0", "a 64 recording"), bitmaps("disk"));
        assertEquals(hash, daemon.run("x-debug-block-dirty-bitmap-sha256", "{'node': 'disk', 'name': 'b'}"));
        write(200 * KIB, 1);
        assertEquals(List.of("b 0", "a 128 recording"), bitmaps("disk"));
    }

    @Test
    void an_exported_bitmap_cannot_be_changed() throws Exception {
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'a', 'disabled': true}");
        String export = """
            {'type': 'nbd', 'id': '%s', 'node-name': 'other', 'name': '%s',
             'bitmaps': [{'node': 'disk', 'name': 'a'}]}\
            """;
        run("block-export-add", export.formatted("e1", "e1"));
        assertEquals(List.of("a 0 busy"), bitmaps("disk"));
        for (String command : List.of("remove", "clear", "enable")) {
            String refusal = daemon.refusal("block-dirty-bitmap-" + command, "{'node': 'disk', 'name': 'a'}");
            assertTrue(refusal.contains("in use by an export or a job"), refusal);
        }
        String second = daemon.refusal("block-export-add", export.formatted("e2", "e2"));
        assertTrue(second.contains("in use by an export or a job"), second);
        run("block-export-del", "{'id': 'e1'}");
        assertEquals(List.of("a 0"), bitmaps("disk"));
        run("block-dirty-bitmap-remove", "{'node': 'disk', 'name': 'a'}");
    }

    @Test
    void a_range_that_is_cut_off_and_added_again_is_dirty() throws Exception {
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'a'}");
        for (int size : new int[] {SIZE / 2, SIZE / 4, SIZE / 2, 2 * SIZE}) {
            run("block_resize", "{'node-name': 'disk', 'size': %d}".formatted(size));
            if (size == SIZE / 4) {
                run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'b'}");
            }
        }
        assertEquals(List.of("b 768 recording", "a 768 recording"), bitmaps("disk"));
    }

    @Test
    void bitmaps_survive_a_resize_and_a_reopen() throws Exception {
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'a'}");
        write(0, 1);
        run("block_resize", "{'node-name': 'disk', 'size': %d}".formatted(2 * SIZE));
        try (RemoteDevice longer = daemon.connect("disk")) {
            longer.write(2 * SIZE - 1, ByteBuffer.allocate(1), WriteFlag.NONE);
        }
        assertEquals(List.of("a 128 recording"), bitmaps("disk"));
        run(
                "blockdev-reopen",
                "{'options': [{'driver': 'file', 'node-name': 'disk', 'filename': '%s', 'cache': {'no-flush': true}}]}"
                        .formatted(directory.resolve("disk")));
        write(SIZE / 2, 1);
        assertEquals(List.of("a 192 recording"), bitmaps("disk"));
    }

    @ParameterizedTest
    @CsvSource({"raw,raw", "qcow2,qcow2", "raw,qcow2", "qcow2,raw"})
    void a_shrink_is_remembered_when_a_bitmap_is_stored_and_copied(String format, String copyFormat) throws Exception {
        List<String> images = new ArrayList<>();
        for (String each : List.of(format, copyFormat)) {
            String name = "image" + images.size();
            String file = directory.resolve(name).toString();
            NewOverlayImage.make(
                    ImageText.parse(file),
                    each,
                    SIZE,
                    null,
                    new NewOverlayImage.Protection(
                            new NeededFiles(), BlankCheck.FORCED, Options.EMPTY, UserObjects.NONE));
            images.add("{'driver': '%s', 'node-name': '%s', 'file': {'driver': 'file', 'filename': '%s'}}"
                    .formatted(each, name, file));
            run("blockdev-add", images.getLast());
        }
        run("block-dirty-bitmap-add", "{'node': 'image0', 'name': 'a', 'persistent': true}");
        for (String name : List.of("image0", "image1")) {
            run("block_resize", "{'node-name': '%s', 'size': %d}".formatted(name, SIZE / 4));
        }
        run("block-dirty-bitmap-add", "{'node': 'image1', 'name': 'a', 'persistent': true}");
        run(
                "block-dirty-bitmap-merge",
                "{'node': 'image1', 'target': 'a', 'bitmaps': [{'node': 'image0', 'name': 'a'}]}");
        for (int index = 0; index < 2; index++) {
            for (int size : new int[] {SIZE / 2, SIZE}) {
                run("blockdev-del", "{'node-name': 'image%d'}".formatted(index));
                run("blockdev-add", images.get(index));
                run("block_resize", "{'node-name': 'image%d', 'size': %d}".formatted(index, size));
            }
            assertEquals(List.of("a 768 recording kept"), bitmaps("image" + index));
        }
    }
}
