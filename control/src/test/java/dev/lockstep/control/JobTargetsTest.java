package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermissions;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Snapshots and jobs overwrite only blank targets or their own, and keep a disk's encryption.
class JobTargetsTest extends DaemonFixture {
    private static final String HAS_DATA = "contains data. Choose another target, or pass force=true";
    private static final String FULL = "'device': 'guest', 'sync': 'full', ";

    @BeforeEach
    void addDisk() throws Exception {
        addFile("disk", SIZE);
        export("guest", "disk");
        write("guest", 0, 'A');
    }

    @Test
    void a_file_with_data_is_replaced_only_when_forced() throws Exception {
        Path other = Files.writeString(directory.resolve("other"), "precious");
        assertRejected(HAS_DATA, "drive-mirror", "{%s'target': '@other'}".formatted(FULL));
        assertRejected(HAS_DATA, "drive-backup", "{%s'target': '@other'}".formatted(FULL));
        assertRejected(HAS_DATA, "blockdev-snapshot-sync", "{'device': 'guest', 'snapshot-file': '@other'}");
        assertTrue(create("'driver': 'file', 'filename': '@other', 'size': 0").contains(HAS_DATA));
        assertTrue(create("'driver': 'qcow2', 'file': {'driver': 'file', 'filename': '@other'}, 'size': 512")
                .contains(HAS_DATA));
        add("used", "file", "'filename': '@other'");
        addFile("tables", 0);
        assertTrue(create("'driver': 'qcow2', 'file': 'tables', 'data-file': 'used', 'size': 512")
                .contains(HAS_DATA));
        run("blockdev-del", "{'node-name': 'used'}");
        assertEquals("precious", Files.readString(other));
        assertEquals("", runJob("drive-backup", FULL + "'target': '@other', 'force': true", false));
    }

    @ParameterizedTest
    @ValueSource(strings = {"blockdev-mirror", "blockdev-backup"})
    void an_unfinished_copy_is_overwritten_but_a_complete_one_is_not(String command) throws Exception {
        addFile("copy", SIZE);
        String job = FULL + "'target': 'copy'";
        run(command, "{'job-id': 'j', 'auto-dismiss': false, 'auto-finalize': false, %s}".formatted(job));
        awaitStatus(command.equals("blockdev-mirror") ? "ready" : "pending");
        run("job-cancel", "{'id': 'j'}");
        dismiss();
        assertTrue(contains("copy", 'A'));
        assertEquals("", runJob("blockdev-backup", job, false));
        assertRejected(HAS_DATA, command, "{%s}".formatted(job));
    }

    @Test
    void a_scratch_image_with_data_is_not_overwritten() throws Exception {
        addFile("scratch", SIZE);
        Files.writeString(directory.resolve("scratch"), "precious", StandardOpenOption.WRITE);
        assertRejected(HAS_DATA, "blockdev-backup", "{'device': 'guest', 'sync': 'none', 'target': 'scratch'}");
    }

    @Test
    void a_failed_transaction_is_repeated_and_its_overlay_is_private() throws Exception {
        Files.setPosixFilePermissions(directory.resolve("disk"), PosixFilePermissions.fromString("rw-r-----"));
        String snapshot = "{'type': 'blockdev-snapshot-sync', 'data': {'device': 'guest', 'snapshot-file': '@top'}}";
        String failing = "{'type': 'block-dirty-bitmap-clear', 'data': {'node': 'disk', 'name': 'none'}}";
        assertRejected("none", "transaction", "{'actions': [%s, %s]}".formatted(snapshot, failing));
        run("transaction", "{'actions': [%s]}".formatted(snapshot));
        assertEquals(
                "rw-r-----", PosixFilePermissions.toString(Files.getPosixFilePermissions(directory.resolve("top"))));
    }

    @Test
    @Slow
    void a_long_check_runs_in_the_mirror_job_which_writes_nothing_meanwhile() throws Exception {
        int size = 4 * SIZE;
        byte[] content = new byte[size];
        content[size - 1] = 1;
        Path other = Files.write(directory.resolve("other"), content);
        addFile("large", size);
        export("second", "large");
        run("object-add", "{'qom-type': 'throttle-group', 'id': 'slow', 'limits': {'bps-read': %d}}".formatted(SIZE));
        add("slow", "throttle", "'throttle-group': 'slow', 'file': {'driver': 'file', 'filename': '@other'}");
        run(
                "blockdev-mirror",
                "{'job-id': 'j', 'auto-dismiss': false, 'device': 'second', 'target': 'slow', 'sync': 'full',"
                        + " 'copy-mode': 'write-blocking'}");
        write("second", 0, 'B');
        assertTrue(dismiss().contains(HAS_DATA));
        assertEquals(0, Files.readAllBytes(other)[0]);
    }

    @Test
    void an_encrypted_disk_is_copied_only_to_an_encrypted_node() throws Exception {
        exportEncrypted();
        addFile("plain", SIZE);
        String job = "'device': 'vault', 'sync': 'full', 'target': ";
        assertRejected("decrypt=true", "blockdev-mirror", "{%s'plain'}".formatted(job));
        assertRejected("decrypt=true", "blockdev-backup", "{%s'plain'}".formatted(job));
        assertRejected("decrypt=true", "drive-backup", "{%s'@new', 'format': 'raw'}".formatted(job));
        assertRejected(
                "decrypt=true",
                "blockdev-add",
                "{'node-name': 'cbw', 'driver': 'copy-before-write', 'file': 'secret', 'target': 'plain'}");
        assertFalse(contains("plain", 'S') || Files.exists(directory.resolve("new")));
        addLuks("second");
        assertEquals("", runJob("blockdev-backup", job + "'second'", false));
        assertEquals("", runJob("blockdev-backup", job + "'plain', 'decrypt': true", false));
        assertTrue(contains("plain", 'S'));
    }

    @Test
    void a_plain_overlay_of_an_encrypted_disk_needs_consent() throws Exception {
        exportEncrypted();
        addImage("top", "qcow2", SIZE, "'backing': null");
        assertRejected("decrypt=true", "blockdev-snapshot", "{'node': 'secret', 'overlay': 'top'}");
        run("blockdev-snapshot", "{'node': 'secret', 'overlay': 'top', 'decrypt': true}");
        assertRejected("decrypt=true", "block-stream", "{'job-id': 'j', 'device': 'top'}");
        assertEquals("", runJob("block-commit", "'device': 'top'", true));
    }

    @Test
    void plain_buffers_and_replicas_of_an_encrypted_colo_disk_need_consent() throws Exception {
        run("object-add", "{'qom-type': 'secret', 'id': 'key', 'data': 'password'}");
        addLuks("target");
        addImage("hidden", "qcow2", SIZE, "'backing': 'target'");
        addImage("active", "qcow2", SIZE, "'backing': 'hidden'");
        String secondary =
                "'node-name': 's', 'driver': 'replication', 'mode': 'secondary', 'top-id': 't', 'file': 'active'";
        assertRejected("decrypt=true", "blockdev-add", "{%s}".formatted(secondary));
        run("blockdev-add", "{%s, 'decrypt': true}".formatted(secondary));

        addLuks("local");
        addFile("link", SIZE);
        add("top", "quorum", "'vote-threshold': 1, 'read-pattern': 'fifo', 'children': ['local']");
        add("replica", "replication", "'mode': 'primary', 'file': 'link'");
        assertRejected("decrypt=true", "x-blockdev-change", "{'parent': 'top', 'node': 'replica'}");
        run("x-blockdev-change", "{'parent': 'top', 'node': 'replica', 'decrypt': true}");
    }

    @Test
    @Slow
    void new_images_keep_the_encryption() throws Exception {
        exportEncrypted();
        assertEquals("", runJob("drive-mirror", "'device': 'vault', 'sync': 'full', 'target': '@moved'", true));
        run("blockdev-snapshot-sync", "{'device': 'vault', 'snapshot-file': '@top'}");
        write("vault", SIZE / 2, 'S');
        assertEquals('S', read("vault", 0));
        assertEquals(0, read("vault", SIZE / 4));
        assertFalse(contains("moved", 'S') || contains("top", 'S'));
    }

    private void exportEncrypted() throws Exception {
        run("object-add", "{'qom-type': 'secret', 'id': 'key', 'data': 'password'}");
        addLuks("secret");
        export("vault", "secret");
        write("vault", 0, 'S');
        write("vault", SIZE / 4, 0);
    }

    private void addLuks(String name) throws Exception {
        addFile(name + ".img", 0);
        String options = "'file': '%s.img', 'key-secret': 'key'".formatted(name);
        assertEquals("", create("'driver': 'luks', 'iter-time': 1, 'size': %d, %s".formatted(SIZE, options)));
        add(name, "luks", options);
    }

    private boolean contains(String file, char value) throws Exception {
        return Files.readString(directory.resolve(file), StandardCharsets.ISO_8859_1)
                .contains(String.valueOf(value).repeat(64));
    }
}
