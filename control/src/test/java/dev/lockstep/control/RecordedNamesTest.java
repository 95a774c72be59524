package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that a file name that is reported, or recorded as a backing file, opens the same content as the node.
class RecordedNamesTest extends DaemonFixture {
    private static final int MARK = 5;

    /// Adds the node `disk`, whose first byte is [#MARK].
    private void addDisk(String kind) throws Exception {
        byte[] volume = new byte[3 * SIZE];
        volume[kind.equals("slice") ? SIZE : 0] = MARK;
        Files.write(directory.resolve("volume"), volume);
        String file = "{'driver': 'file', 'filename': '@volume'}";
        switch (kind) {
            case "slice" -> add("disk", "raw", "'offset': %d, 'size': %d, 'file': %s".formatted(SIZE, SIZE, file));
            case "backing" ->
                addImage("disk", "qcow2", SIZE, "'backing': {'driver': 'raw', 'file': %s}".formatted(file));
            case "quorum" -> add("disk", "quorum", "'vote-threshold': 1, 'children': [%s]".formatted(file));
            case "filter" -> add("disk", "copy-on-read", "'file': {'file': %s}".formatted(file));
            case "nested" -> {
                addImage("inner", "qcow2", 3 * SIZE, "'backing': {'driver': 'raw', 'file': %s}".formatted(file));
                add("disk", "raw", "'file': 'inner'");
            }
            default -> throw new AssertionError(kind);
        }
    }

    private static int firstByte(String name) throws IOException {
        Inherited shared =
                new Inherited(true, false, false, true, false, Inherited.DetectZeroes.OFF, Inherited.NOTHING.aio());
        try (OpenImage image = OpenImage.open(ImageText.parse(name), shared, Drivers.all())) {
            ByteBuffer bytes = ByteBuffer.allocate(512);
            image.connect(true).read(0, bytes);
            return bytes.get(0);
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"slice", "backing", "quorum", "filter", "nested"})
    void every_command_records_a_name_that_shows_the_same_data(String kind) throws Exception {
        addDisk(kind);
        assertEquals(MARK, firstByte(node("disk").get("file").asString()));

        run(
                "drive-backup",
                "{'job-id': 'j', 'auto-dismiss': false, 'device': 'disk', 'sync': 'none', 'target': '@backup', 'format': 'qcow2'}");
        run("job-cancel", "{'id': 'j'}");
        dismiss();
        assertEquals(MARK, firstByte(directory + "/backup"));

        String below = "disk";
        for (String name : List.of("a", "b", "c", "d")) {
            run(
                    "blockdev-snapshot-sync",
                    "{'node-name': '%s', 'snapshot-file': '@%s', 'snapshot-node-name': '%s'}"
                            .formatted(below, name, name));
            assertEquals(directory + "/" + name, node(name).get("file").asString());
            below = name;
        }
        assertEquals(MARK, firstByte(directory + "/d"));

        assertEquals("", runJob("block-stream", "'device': 'd', 'base-node': 'disk'", false));
        Files.delete(directory.resolve("a"));
        assertEquals(MARK, firstByte(directory + "/d"));
    }

    @Test
    void a_commit_records_its_base_with_the_offset() throws Exception {
        addDisk("slice");
        addImage("mid", "qcow2", SIZE, "'backing': 'disk'");
        addImage("top", "qcow2", SIZE, "'backing': 'mid'");
        assertEquals("", runJob("block-commit", "'device': 'top', 'top-node': 'mid'", false));
        assertEquals(MARK, firstByte(directory + "/top.img"));
    }

    @Test
    void an_image_opened_without_its_backing_file_is_reported_without_it() throws Exception {
        addDisk("slice");
        run("blockdev-snapshot-sync", "{'node-name': 'disk', 'snapshot-file': '@a', 'snapshot-node-name': 'a'}");
        run("blockdev-del", "{'node-name': 'a'}");
        add("alone", "qcow2", "'backing': null, 'file': {'driver': 'file', 'filename': '@a'}");
        assertEquals(0, firstByte(node("alone").get("file").asString()));
    }

    @Test
    void a_node_that_no_name_can_open_is_not_recorded() throws Exception {
        add("disk", "memory", "'size': " + SIZE);
        assertRejected("no file name can open", "blockdev-snapshot-sync", "{'device': 'disk', 'snapshot-file': '@a'}");
        addImage("top", "qcow2", SIZE, "'backing': 'disk'");
        assertRejected(
                "no file name can open", "block-stream", "{'job-id': 'j', 'device': 'top', 'base-node': 'disk'}");
    }

    @Test
    void a_changed_backing_name_is_trusted_only_if_the_backing_file_was_moved() throws Exception {
        addFile("base", SIZE);
        addFile("other", SIZE);
        run("blockdev-snapshot-sync", "{'node-name': 'base', 'snapshot-file': '@a', 'snapshot-node-name': 'a'}");
        String change = "{'device': 'a', 'image-node-name': 'a', 'backing-file': '%s'}";
        run("change-backing-file", change.formatted("other"));
        assertTrue(node("a").get("file").asString().startsWith("json:"));
        Files.move(directory.resolve("base"), directory.resolve("moved"));
        run("change-backing-file", change.formatted("moved"));
        assertEquals(directory + "/a", node("a").get("file").asString());
    }
}
