package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Tests persistent bitmaps, which are stored in a side file for a raw disk and inside the image for qcow2.
@NeedsPeers
class PersistentBitmapsTest {
    private static final int SIZE = 1 << 20;
    private static final int KIB = 1024;

    @TempDir
    private Path directory;

    private Path kept;
    private Monitored daemon;
    private String format = "raw";

    @BeforeEach
    void serve() throws Exception {
        kept = disk("disk.bitmaps");
        daemon = new Monitored(directory);
    }

    private void make(String kind) throws Exception {
        format = kind;
        Host.run("qemu-img", "create", "-f", kind, disk("disk").toString(), "" + SIZE);
        open("disk");
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'on', 'persistent': true}");
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'off', 'persistent': true, 'disabled': true}");
    }

    @AfterEach
    void end() throws Exception {
        daemon.close();
    }

    private Path disk(String name) {
        return directory.resolve(name);
    }

    private void run(String command, String arguments) throws Exception {
        JsonNode _ = daemon.run(command, arguments);
    }

    private void open(String name) throws Exception {
        run(
                "blockdev-add",
                "{'driver': '%s', 'node-name': '%s', 'file': {'driver': 'file', 'filename': '%s'}}"
                        .formatted(format, name, disk(name)));
    }

    private void close(String name) throws Exception {
        run("blockdev-del", "{'node-name': '%s'}".formatted(name));
    }

    private void write(String node, int offset) throws Exception {
        run("block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': '%s', 'writable': true}".formatted(node));
        try (RemoteDevice client = daemon.connect(node)) {
            client.write(offset, ByteBuffer.allocate(1), WriteFlag.NONE);
        }
        daemon.unexport("e");
    }

    private List<String> bitmaps(String node) throws Exception {
        List<String> found = new ArrayList<>();
        for (JsonNode each : daemon.run("query-named-block-nodes", "{}")) {
            if (each.get("node-name").asString().equals(node) && each.has("dirty-bitmaps")) {
                for (JsonNode one : each.get("dirty-bitmaps")) {
                    assertTrue(one.get("persistent").asBoolean());
                    found.add(one.path("name").asString()
                            + (one.has("inconsistent")
                                    ? " ?"
                                    : " " + one.get("count").asLong() / KIB));
                }
            }
        }
        return found;
    }

    /// Opens a copy of the current files as a separate disk, to simulate a crash.
    private void openCrashed(String name) throws Exception {
        for (String suffix : Files.exists(kept) ? List.of("", ".bitmaps") : List.of("")) {
            Path _ = Files.copy(disk("disk" + suffix), disk(name + suffix), StandardCopyOption.COPY_ATTRIBUTES);
        }
        open(name);
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void bitmaps_survive_reopening_the_disk(String kind) throws Exception {
        make(kind);
        write("disk", 0);
        close("disk");
        open("disk");
        assertEquals(List.of("off 0", "on 64"), bitmaps("disk"));
        write("disk", 300 * KIB);
        run("block_resize", "{'node-name': 'disk', 'size': %d}".formatted(2 * SIZE));
        close("disk");
        open("disk");
        assertEquals(List.of("off 0", "on 128"), bitmaps("disk"));
        run("block-dirty-bitmap-remove", "{'node': 'disk', 'name': 'on'}");
        assertEquals(kind.equals("raw"), Files.exists(kept));
        run("block-dirty-bitmap-remove", "{'node': 'disk', 'name': 'off'}");
        assertFalse(Files.exists(kept));
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void a_crash_invalidates_only_recording_bitmaps_and_only_after_a_write(String kind) throws Exception {
        make(kind);
        openCrashed("idle");
        assertEquals(List.of("off 0", "on 0"), bitmaps("idle"));
        write("disk", 0);
        openCrashed("written");
        assertEquals(List.of("off 0", "on ?"), bitmaps("written"));
        close("written");
        open("written");
        assertEquals(List.of("off 0", "on ?"), bitmaps("written"));
        run("block-dirty-bitmap-remove", "{'node': 'written', 'name': 'on'}");
    }

    @Test
    void a_bitmap_that_missed_a_write_is_inconsistent() throws Exception {
        make("raw");
        close("disk");
        Files.write(disk("disk"), new byte[SIZE]);
        open("disk");
        assertEquals(List.of("off 0", "on ?"), bitmaps("disk"));
    }

    /// Closing the image writes to its header.
    @Test
    void a_bitmap_added_after_earlier_writes_is_consistent() throws Exception {
        format = "qed";
        Host.run("qemu-img", "create", "-f", format, disk("disk").toString(), "" + SIZE);
        open("disk");
        write("disk", 0);
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'on', 'persistent': true}");
        close("disk");
        open("disk");
        assertEquals(List.of("on 0"), bitmaps("disk"));
    }

    @Test
    void other_programs_cannot_make_writes_that_a_bitmap_would_miss() throws Exception {
        make("raw");
        String[] write = {
            "qemu-io", "-f", "raw", "-c", "write 0 1k", disk("disk").toString()
        };
        assertEquals(1, Host.outcome(write).status());
        run("block-dirty-bitmap-remove", "{'node': 'disk', 'name': 'on'}");
        assertEquals(0, Host.outcome(write).status());
    }

    @Test
    void an_edit_that_cannot_be_stored_is_reported_and_leaves_no_stale_bitmap() throws Exception {
        make("raw");
        // Prevents the file from being rewritten.
        Path obstacle = Files.createDirectory(disk("disk.bitmaps.new"));
        String refusal = daemon.refusal("block-dirty-bitmap-enable", "{'node': 'disk', 'name': 'off'}");
        assertTrue(refusal.contains("disk.bitmaps"), refusal);
        write("disk", 0);
        openCrashed("crashed");
        assertEquals(List.of("off ?", "on ?"), bitmaps("crashed"));
        Files.delete(obstacle);
        close("disk");
        open("disk");
        assertEquals(List.of("off 64", "on 64"), bitmaps("disk"));
    }

    @Test
    void a_foreign_file_is_left_unchanged() throws Exception {
        byte[] notes = "what I think of this disk, at some length".getBytes(StandardCharsets.UTF_8);
        Files.write(kept, notes);
        Host.run("qemu-img", "create", "-f", "raw", disk("disk").toString(), "" + SIZE);
        open("disk");
        write("disk", 0);
        String refusal = daemon.refusal("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'on', 'persistent': true}");
        assertTrue(refusal.contains(kept.toString()), refusal);
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'on'}");
        close("disk");
        assertArrayEquals(notes, Files.readAllBytes(kept));
    }

    @Test
    void a_damaged_side_file_does_not_prevent_opening_the_disk() throws Exception {
        make("raw");
        close("disk");
        byte[] bytes = Files.readAllBytes(kept);
        for (int at = 0; at < bytes.length; at++) {
            byte[] damaged = bytes.clone();
            damaged[at] ^= 0x10;
            Files.write(kept, at % 2 == 0 ? damaged : Arrays.copyOf(bytes, at));
            open("disk");
            List<String> found = bitmaps("disk");
            assertTrue(
                    found.isEmpty()
                            || found.equals(List.of("off 0", "on 0"))
                            || found.equals(List.of("off 0", "on ?"))
                            || found.equals(List.of("off ?", "on ?")),
                    at + ": " + found);
            close("disk");
        }
    }
}
