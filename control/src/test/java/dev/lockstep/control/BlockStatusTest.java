package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that no data is wrong because a request or a job has skipped a range for its block status.
class BlockStatusTest extends DaemonFixture {
    private static final int MIB = 1 << 20;
    private static final int BYTES = 4 * MIB;
    private static final String FIFO = "'vote-threshold': 1, 'read-pattern': 'fifo', 'children': ";

    private int views;

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "qed", "qcow", "vdi", "vmdk"})
    void a_fleecing_image_does_not_show_later_writes_to_holes(String format) throws Exception {
        addImage("disk", format, BYTES, "");
        addImage("copy", "qcow2", BYTES, "'backing': 'disk'");
        export("guest", "disk");
        run("blockdev-backup", "{'job-id': 'j', 'device': 'disk', 'target': 'copy', 'sync': 'none'}");

        try (RemoteDevice guest = daemon.connect("guest")) {
            guest.write(0, ByteBuffer.allocate(MIB).put(0, (byte) 1), WriteFlag.NONE);
        }

        assertEquals(-1, contents("copy").mismatch(ByteBuffer.allocate(BYTES)));
    }

    @ParameterizedTest
    @CsvSource({"qcow2, false", "qcow2, true", "qcow, false"})
    void the_target_of_a_copy_before_write_node_records_holes(String format, boolean isRemote) throws Exception {
        addImage("disk", "qcow2", BYTES, "");
        addFile("copy.img", 0);
        assertEquals(
                "",
                create("'driver': '%s', 'file': 'copy.img', 'size': %d, 'backing-file': 'disk'"
                        .formatted(format, BYTES)));
        add("copy", format, "'file': 'copy.img', 'backing': 'disk'");
        if (isRemote) {
            export("e", "copy");
            add("remote", "nbd", "'export': 'e', 'server': {'type': 'unix', 'path': '@nbd.sock'}");
        }
        add("filter", "copy-before-write", "'file': 'disk', 'target': '%s'".formatted(isRemote ? "remote" : "copy"));

        io("filter", "write -P 1 0 1M");

        assertEquals(-1, contents("copy").mismatch(ByteBuffer.allocate(BYTES)));
        run("blockdev-del", "{'node-name': 'filter'}");
        if (isRemote) {
            run("blockdev-del", "{'node-name': 'remote'}");
        }
    }

    @Test
    void zeroes_reach_every_child_of_a_quorum_whose_first_child_has_a_hole() throws Exception {
        addFile("a", BYTES);
        addFile("b", BYTES);
        io("b", "write -P 1 0 64k");
        add("disk", "quorum", FIFO + "['a', 'b']");

        io("disk", "write -z -u 0 1M");

        assertEquals(0, contents("b").get(0));
    }

    @ParameterizedTest
    @ValueSource(strings = {"quorum", "raw", "blkdebug", "snapshot-access"})
    void jobs_copy_the_chain_inside_the_lowest_image(String driver) throws Exception {
        addTemplate(BYTES + MIB);
        addImage("clone", "qcow2", driver.equals("raw") ? BYTES + MIB : BYTES, "'backing': 'base'");
        addFile("old", BYTES);
        add(
                "disk",
                driver,
                switch (driver) {
                    case "quorum" -> FIFO + "['clone']";
                    case "raw" -> "'file': 'clone', 'offset': " + MIB;
                    case "blkdebug" -> "'image': {'driver': 'raw', 'file': 'clone'}";
                    default -> "'file': {'driver': 'copy-before-write', 'file': 'clone', 'target': 'old'}";
                });
        ByteBuffer expected = contents("disk");

        for (String job : new String[] {"blockdev-backup", "blockdev-mirror"}) {
            addImage(job, "qcow2", BYTES, "'backing': null");
            copy(job, "'sync': 'top', 'target': '%s'".formatted(job));
            assertEquals(-1, contents(job).mismatch(expected), job);
        }
        addImage("top", "qcow2", BYTES, "'backing': 'disk'");
        assertEquals("", runJob("block-stream", "'device': 'top'", false));
        assertEquals(-1, contents("top").mismatch(expected));
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "qed"})
    void a_stream_keeps_the_zeroes_past_the_end_of_a_short_image(String format) throws Exception {
        addTemplate(BYTES);
        addImage("short", "qcow2", MIB + 512, "'backing': 'base'");
        addImage("top", format, BYTES, "'backing': 'short', 'discard': 'unmap'");
        ByteBuffer expected = contents("top");

        assertEquals("", runJob("block-stream", "'device': 'top', 'base-node': 'base'", false));

        assertEquals(-1, contents("top").mismatch(expected));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '"', textBlock = """
        qcow2 | 'version': 'v3'         | false
        qcow2 | 'version': 'v3'         | true
        qcow2 | 'version': 'v2'         | false
        qcow2 | 'cluster-size': 1048576 | false
        qed   | 'cluster-size': 65536   | false
        qed   | 'cluster-size': 1048576 | false
        """)
    void a_partial_copy_is_right_above_a_backing_image_that_is_attached_later(
            String format, String options, boolean isRemote) throws Exception {
        addTemplate(BYTES);
        addImage("disk", "qcow2", BYTES, "'backing': 'base'");
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'b'}");
        io("disk", "write -P 9 0 64k");
        io("disk", "write -z 2M 1088k");

        for (String name : new String[] {"incremental", "top", "mirror"}) {
            addFile(name + ".img", 0);
            String file = "'file': '%s.img'".formatted(name);
            assertEquals("", create("'driver': '%s', %s, 'size': %d, %s".formatted(format, file, BYTES, options)));
            add(name, format, file + ", 'backing': null");
            String target = isRemote ? name + ".nbd" : name;
            if (isRemote) {
                export(name + ".export", name);
                add(
                        target,
                        "nbd",
                        "'export': '%s.export', 'server': {'type': 'unix', 'path': '@nbd.sock'}".formatted(name));
            }
            String sync = name.equals("incremental") ? "'incremental', 'bitmap': 'b'" : "'top'";
            copy(
                    name.equals("mirror") ? "blockdev-mirror" : "blockdev-backup",
                    "'target': '%s', 'sync': %s".formatted(target, sync));
            if (isRemote) {
                run("blockdev-del", "{'node-name': '%s'}".formatted(target));
            }

            run(
                    "blockdev-reopen",
                    "{'options': [{'driver': '%s', 'node-name': '%s', %s, 'backing': 'base'}]}"
                            .formatted(format, name, file));
            assertEquals(-1, contents(name).mismatch(contents("disk")), name);
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"blockdev-mirror", "blockdev-backup"})
    void a_full_copy_does_not_depend_on_the_backing_image_of_its_target(String job) throws Exception {
        addFile("disk", BYTES);
        addImage("base", "qcow2", BYTES, "'backing': null");
        addImage("copy", "qcow2", BYTES, "'backing': 'base'");
        copy(job, "'sync': 'full', 'target': 'copy'");

        io("base", "write -P 1 0 64k");

        assertEquals(0, contents("copy").get(0));
    }

    private void addTemplate(int bytes) throws Exception {
        addImage("base", "qcow2", bytes, "'backing': null");
        for (int at = 0; at < bytes / MIB; at++) {
            io("base", "write -P %d %dM 1M".formatted(at + 1, at));
        }
    }

    /// Copies the node `disk`, which stays in place.
    private void copy(String job, String arguments) throws Exception {
        run(job, "{'job-id': 'j', 'auto-dismiss': false, 'device': 'disk', %s}".formatted(arguments));
        if (job.endsWith("mirror")) {
            awaitStatus("ready");
            run("block-job-cancel", "{'device': 'j'}");
        }
        assertEquals("", dismiss());
    }

    private void io(String node, String command) throws Exception {
        String line = "qemu-io %s \\'%s\\'".formatted(node, command.replace("write", "write -q"));
        assertEquals(
                "",
                run("human-monitor-command", "{'command-line': '%s'}".formatted(line))
                        .asString());
    }

    private ByteBuffer contents(String node) throws Exception {
        String name = "view" + views++;
        run("block-export-add", exportOf(name, node).replace("true", "false"));
        try (RemoteDevice disk = daemon.connect(name)) {
            ByteBuffer bytes = ByteBuffer.allocate(BYTES);
            disk.read(0, bytes);
            return bytes.flip();
        }
    }
}
