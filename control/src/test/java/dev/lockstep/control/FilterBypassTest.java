package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.DiskAgent;
import dev.lockstep.qmp.QmpException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that no command lets a write bypass a filter that must see every write.
class FilterBypassTest extends DaemonFixture {
    private static final String BYPASS = "would bypass node";
    private static final String CONFLICT = "Permission conflict";

    /// The offsets of the writes that the agent's filter has seen.
    private final Set<Long> seen = ConcurrentHashMap.newKeySet();

    @Override
    DiskAgent.Maker agents() {
        return (_, _) -> new DiskAgent() {
            @Override
            public BlockDevice protect(String volume, Gate disk, Path log) {
                return new FilterDevice(disk) {
                    @Override
                    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                        seen.add(offset);
                        super.write(offset, source, flags);
                    }

                    @Override
                    public boolean writeNow(long offset, ByteBuffer source) {
                        return false;
                    }
                };
            }

            @Override
            public Options status() {
                return Options.EMPTY;
            }

            @Override
            public void close() {}
        };
    }

    private void protect(String node) throws Exception {
        run("object-add", "{'qom-type': 'repagent', 'id': 'r'}");
        add("agent", "repagent", "'agent': 'r', 'volume': 'V', 'file': '%s'".formatted(node));
    }

    private void assertSeen(String export) throws Exception {
        seen.clear();
        write(export, 4096, 7);
        assertEquals(Set.of(4096L), seen);
    }

    @Test
    void the_agent_stays_in_the_write_path_through_snapshots_and_jobs() throws Exception {
        addFile("disk", SIZE);
        protect("disk");
        export("guest", "agent");
        run("blockdev-snapshot-sync", "{'device': 'guest', 'snapshot-file': '@one'}");
        assertSeen("guest");
        assertEquals(0, Files.readAllBytes(directory.resolve("disk"))[4096]);
        assertEquals("", runJob("block-commit", "'device': 'guest'", true));
        assertEquals(7, Files.readAllBytes(directory.resolve("disk"))[4096]);
        assertSeen("guest");
        addImage("two", "qcow2", SIZE, "'backing': null");
        run("blockdev-snapshot", "{'node': 'agent', 'overlay': 'two'}");
        assertSeen("guest");
        assertEquals("", runJob("block-stream", "'device': 'guest'", false));
        assertSeen("guest");
        assertEquals("", runJob("drive-mirror", "'device': 'guest', 'target': '@moved', 'sync': 'full'", true));
        assertSeen("guest");
    }

    @Test
    void writers_of_the_protected_node_go_through_the_agent() throws Exception {
        addFile("disk", SIZE);
        addFile("other", SIZE);
        protect("disk");
        export("beside", "disk");
        assertSeen("beside");
        export("source", "other");
        write("source", 0, 1);
        for (String command : List.of("blockdev-backup", "blockdev-mirror")) {
            seen.clear();
            assertEquals(
                    "",
                    runJob(
                            command,
                            "'device': 'other', 'target': 'disk', 'sync': 'full', 'force': true",
                            command.endsWith("mirror")));
            assertTrue(seen.contains(0L), command);
        }
        assertSeen("source");
        assertTrue(create("'driver': 'qcow2', 'file': 'disk', 'size': 512").contains(CONFLICT));
    }

    @Test
    void a_node_that_is_being_written_cannot_be_protected() throws Exception {
        addFile("disk", SIZE);
        export("guest", "disk");
        assertTrue(assertThrows(QmpException.class, () -> protect("disk"))
                .description()
                .contains(CONFLICT));
    }

    @Test
    void a_change_that_cannot_be_made_below_the_agent_is_rejected() throws Exception {
        addFile("disk", SIZE);
        addFile("other", SIZE);
        protect("disk");
        add("top", "raw", "'file': 'agent'");
        export("guest", "top");
        assertRejected(BYPASS, "blockdev-snapshot-sync", "{'device': 'guest', 'snapshot-file': '@one'}");
        assertRejected(
                BYPASS, "blockdev-reopen", "{'options': [{'node-name': 'top', 'driver': 'raw', 'file': 'other'}]}");
        assertRejected(
                "Cannot change",
                "blockdev-reopen",
                "{'options': [{'node-name': 'agent', 'driver': 'repagent', 'agent': 'r', 'volume': 'V', 'file': 'other'}]}");
        assertNotEquals("", runJob("blockdev-mirror", "'device': 'guest', 'target': 'other', 'sync': 'full'", true));
        assertSeen("guest");
    }

    @Test
    void the_agent_cannot_be_removed_from_a_quorum() throws Exception {
        addFile("disk", SIZE);
        addFile("other", SIZE);
        protect("disk");
        add("both", "quorum", "'children': ['agent', 'other'], 'vote-threshold': 1");
        export("guest", "both");
        assertRejected(BYPASS, "x-blockdev-change", "{'parent': 'both', 'child': 'children.0'}");
        assertSeen("guest");
    }

    @Test
    void the_backing_image_of_a_protected_disk_can_be_neither_written_nor_exchanged() throws Exception {
        addFile("base", SIZE);
        addFile("other", SIZE);
        addImage("top", "qcow2", SIZE, "'backing': 'base'");
        protect("top");
        assertRejected(CONFLICT, "block-export-add", exportOf("e", "base"));
        assertRejected(
                "would change without a write",
                "blockdev-reopen",
                "{'options': [{'node-name': 'top', 'driver': 'qcow2', 'file': 'top.img', 'backing': 'other'}]}");
    }

    @ParameterizedTest
    @ValueSource(strings = {"block-stream", "blockdev-mirror", "blockdev-backup"})
    void an_image_below_a_running_job_cannot_be_exported_for_writing(String command) throws Exception {
        addFile("base", SIZE);
        addFile("copy", SIZE);
        addImage("top", "qcow2", SIZE, "'backing': 'base'");
        String job = "{'job-id': 'j', 'device': 'top', 'auto-finalize': false, 'auto-dismiss': false%s}"
                .formatted(command.equals("block-stream") ? "" : ", 'target': 'copy', 'sync': 'full'");
        run(command, job);
        assertRejected(CONFLICT, "block-export-add", exportOf("e", "base"));
        run("job-cancel", "{'id': 'j'}");
        dismiss();
        export("e", "base");
        assertRejected(CONFLICT, command, job);
    }

    @Test
    void a_snapshot_cannot_take_the_guest_away_from_a_mirror() throws Exception {
        addFile("disk", SIZE);
        addFile("copy", SIZE);
        export("guest", "disk");
        run(
                "blockdev-mirror",
                "{'job-id': 'j', 'device': 'disk', 'target': 'copy', 'sync': 'full', 'filter-node-name': 'm'}");
        assertRejected(BYPASS, "blockdev-snapshot-sync", "{'device': 'guest', 'snapshot-file': '@one'}");
        assertRejected(CONFLICT, "blockdev-add", "{'node-name': 'q', 'driver': 'qcow2', 'file': 'copy'}");
    }

    @Test
    void the_write_log_keeps_recording_after_a_snapshot() throws Exception {
        addFile("disk", SIZE);
        addFile("log", SIZE);
        add("logged", "blklogwrites", "'file': 'disk', 'log': 'log'");
        export("guest", "logged");
        assertRejected(CONFLICT, "block-export-add", exportOf("e", "disk"));
        run("blockdev-snapshot-sync", "{'device': 'guest', 'snapshot-file': '@one'}");
        write("guest", 0, 'x');
        assertTrue(Files.readString(directory.resolve("log"), StandardCharsets.ISO_8859_1)
                .contains("x".repeat(512)));
    }

    @Test
    void a_disk_cannot_be_written_past_copy_before_write_while_its_snapshot_is_in_use() throws Exception {
        addFile("disk", SIZE);
        addFile("old", SIZE);
        add("cbw", "copy-before-write", "'file': 'disk', 'target': 'old'");
        add("access", "snapshot-access", "'file': 'cbw'");
        run("block-export-add", "{'type': 'nbd', 'id': 'access', 'node-name': 'access'}");
        assertRejected(CONFLICT, "block-export-add", exportOf("e", "disk"));
        add("top", "raw", "'file': 'cbw'");
        export("guest", "top");
        assertRejected(
                CONFLICT, "blockdev-reopen", "{'options': [{'node-name': 'top', 'driver': 'raw', 'file': 'disk'}]}");
        write("guest", 0, 1);
        assertEquals(0, read("access", 0));
    }
}
