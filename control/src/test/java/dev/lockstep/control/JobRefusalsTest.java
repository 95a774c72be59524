package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.ImageText;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Tests that jobs that would damage data or could never finish are rejected.
class JobRefusalsTest extends WrittenDisk {
    private static final String COPY = "'device': 'disk', 'sync': 'full', 'target': 'target'";

    @BeforeEach
    void reopenReadOnly() throws Exception {
        for (String name : new String[] {"mid", "top"}) {
            run(
                    "blockdev-snapshot-sync",
                    "{'device': 'disk', 'snapshot-file': '%s', 'snapshot-node-name': '%s'}"
                            .formatted(file(name), name));
        }
    }

    @Test
    void invalid_arguments_are_rejected() throws Exception {
        refused("block-stream", "'device': 'disk', 'backing-file': 'x'", "will have no backing image");
        refused("block-stream", "'device': 'disk', 'base': '%s'".formatted(file("top")), "not a backing image");
        refused("block-stream", "'device': 'disk', 'bottom': 'mid', 'base-node': 'source'", "at the same time");
        refused("block-commit", "'device': 'disk', 'top': 'x', 'top-node': 'mid'", "at the same time");
        refused("block-commit", "'device': 'disk', 'backing-file': 'x'", "has no overlay");
        refused("block-commit", "'device': 'mid', 'job-id': 'j'", "is a backing image of 'top'");
        refused("blockdev-mirror", COPY + ", 'job-id': ''", "job ID");
        refused("blockdev-mirror", COPY + ", 'buf-size': -1", "negative");
        refused("blockdev-backup", COPY + ", 'x-perf': {'max-workers': 0}", "allows no request");
        refused("blockdev-backup", "'device': 'disk', 'sync': 'full', 'target': 'mid'", "read-only");
        assertArrayEquals(expected, seen());
    }

    @Test
    void two_copies_to_one_target() throws Exception {
        String backup = "{'type': 'blockdev-backup', 'data': {" + COPY + ", 'job-id': '";
        refused("transaction", "'actions': [%1$sa'}}, %1$sb'}}]".formatted(backup), "part of a backup");
        run("blockdev-mirror", "{%s}".formatted(COPY));
        for (String command : new String[] {"blockdev-mirror", "blockdev-backup"}) {
            refused(command, "'job-id': 'j', 'device': 'mid', 'sync': 'full', 'target': 'target'", "'target' is busy");
        }
    }

    @Test
    void a_mirror_of_an_image_that_another_job_reopens() throws Exception {
        run("block-stream", "{'job-id': 'j', 'device': 'disk', 'auto-finalize': false}");
        refused("blockdev-mirror", COPY, "is busy");
        refused("change-backing-file", "'device': 'disk', 'image-node-name': 'mid', 'backing-file': 'x'", "is busy");
    }

    @ParameterizedTest
    @CsvSource({
        "export,false,false", "export,false,true", "export,true,false", "export,true,true",
        "backup,false,false", "backup,false,true", "backup,true,false", "backup,true,true"
    })
    void a_commit_and_a_reader_of_an_image_that_it_changes(String kind, boolean isActive, boolean isReaderFirst)
            throws Exception {
        if (!isActive) {
            run("blockdev-snapshot-sync", "{'device': 'disk', 'snapshot-file': '%s'}".formatted(file("above")));
        }
        String commit = "'job-id': 'j', 'auto-finalize': false, 'device': 'disk', 'top': '%s'".formatted(file("top"));
        String command = kind.equals("export") ? "block-export-add" : "blockdev-backup";
        String reader = kind.equals("export")
                ? "'type': 'nbd', 'id': 'old', 'node-name': 'mid'"
                : "'job-id': 'old', 'auto-finalize': false, 'device': 'mid', 'sync': 'full', 'target': 'target'";
        if (isReaderFirst) {
            run(command, "{%s}".formatted(reader));
            refused("block-commit", commit, "'old' cannot read node 'mid'");
        } else {
            run("block-commit", "{%s}".formatted(commit));
            refused(command, reader, "'old' cannot read node 'mid'");
            run(command, "{%s}".formatted(reader.replace("'mid'", "'top'")));
        }
    }

    @ParameterizedTest
    @CsvSource({"source,false", "source,true", "clone,false", "clone,true"})
    void a_commit_and_a_reader_of_its_base(String node, boolean isReaderFirst) throws Exception {
        run(
                "drive-backup",
                "{'job-id': 'new', 'device': 'top', 'sync': 'top', 'target': '%s'}".formatted(file("clone")));
        awaitDismissed();
        run(
                "blockdev-add",
                "{'driver': 'qcow2', 'node-name': 'clone', 'backing': 'source', 'file': {'driver': 'file', 'filename': '%s'}}"
                        .formatted(file("clone")));
        String commit = "'job-id': 'j', 'device': 'disk'";
        refused("block-commit", commit, "lockstep img release");
        var _ = BaseRule.release(ImageText.parse(directory + "/mid"), null);
        String reader = "'type': 'nbd', 'id': 'old', 'name': 'old', 'node-name': '%s'".formatted(node);
        if (isReaderFirst) {
            run("block-export-add", "{%s}".formatted(reader));
            try (RemoteDevice _ = daemon.connect("old")) {
                refused("block-commit", commit, "'old' cannot read node 'source'");
            }
            if (node.equals("source")) {
                run("block-commit", "{%s}".formatted(commit));
                assertUnavailable("old");
                await().atMost(TIMEOUT).until(() -> statuses().stream().anyMatch("ready"::equals));
                run("job-complete", "{'id': 'j'}");
                awaitAvailable("old");
            } else {
                refused("block-commit", commit, "'old' cannot read node 'source'");
            }
        } else {
            run("block-commit", "{%s}".formatted(commit));
            refused("block-export-add", reader, "'old' cannot read node 'source'");
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"blockdev-mirror", "blockdev-backup"})
    void a_change_of_the_file_below_a_raw_target(String command) throws Exception {
        run("blockdev-add", "{'driver': 'raw', 'node-name': 'other', 'file': 'target'}");
        run(command, "{'job-id': 'j', 'auto-finalize': false, 'device': 'disk', 'sync': 'full', 'target': 'other'}");
        refused("block_resize", "'node-name': 'target', 'size': 512", "is busy");
        refused("blockdev-backup", "'job-id': 'k', 'device': 'mid', 'sync': 'full', 'target': 'target'", "is busy");
        refused("block-export-add", "'type': 'nbd', 'id': 'w', 'node-name': 'target', 'writable': true", "export 'w'");
    }

    @ParameterizedTest
    @CsvSource({
        "blockdev-mirror,false,true",
        "blockdev-mirror,true,true",
        "blockdev-mirror,true,false",
        "blockdev-backup,false,true",
        "blockdev-backup,true,true",
        "blockdev-backup,true,false"
    })
    void a_copy_and_another_user_of_its_target(String command, boolean isExportFirst, boolean isWritable)
            throws Exception {
        run("blockdev-add", "{'driver': 'raw', 'node-name': 'other', 'file': 'target'}");
        String export = "'type': 'nbd', 'id': 'other', 'node-name': 'other', 'writable': true";
        if (isExportFirst) {
            run("block-export-add", "{%s}".formatted(export.replace("true", "" + isWritable)));
            try (RemoteDevice _ = daemon.connect("other")) {
                refused(command, COPY, "disk of export 'other'");
            }
            run(command, "{%s, 'job-id': 'j', 'auto-finalize': false}".formatted(COPY));
            if (isWritable) {
                assertUnavailable("other");
                run("job-cancel", "{'id': 'j'}");
            }
            awaitAvailable("other");
        } else {
            run(command, "{%s, 'auto-finalize': false}".formatted(COPY));
            refused("block-export-add", export, "disk of export 'other'");
            run("block-export-add", "{%s}".formatted(export.replace("true", "false")));
        }
    }

    @Test
    void a_backup_of_the_base_does_not_protect_its_export_from_a_commit() throws Exception {
        run("block-export-add", "{'type': 'nbd', 'id': 'old', 'name': 'old', 'node-name': 'source'}");
        run("blockdev-backup", "{'job-id': 'b', 'device': 'source', 'sync': 'none', 'target': 'target'}");
        try (RemoteDevice _ = daemon.connect("old")) {
            refused("block-commit", "'job-id': 'j', 'device': 'disk'", "'old' cannot read node 'source'");
        }
        run("block-commit", "{'job-id': 'j', 'device': 'disk'}");
        assertUnavailable("old");
    }

    @Test
    @NeedsPeers
    void a_suspended_export_does_not_break_the_listing_of_the_others() throws Exception {
        run("block-export-add", "{'type': 'nbd', 'id': 'old', 'name': 'old', 'node-name': 'source'}");
        run("block-commit", "{'job-id': 'j', 'device': 'disk'}");
        Host.run("qemu-nbd", "--list", "--socket", file("nbd.sock"));
    }

    @Test
    void a_mirror_whose_id_was_taken_meanwhile_leaves_the_guard_of_the_other_job() throws Exception {
        Semaphore admission = new Semaphore(0);
        Exports far = Exports.of(new Export("far", new MemoryDevice(SIZE)));
        Exports slow = new Exports() {
            @Override
            public Answer resolve(String name) {
                admission.acquireUninterruptibly();
                admission.release();
                return far.resolve(name);
            }

            @Override
            public List<Export> list() {
                return far.list();
            }
        };
        Address monitor = new Address.Unix(directory.resolve("qmp.sock"));
        try (NbdServer server = NbdServer.start(slow);
                QmpClient second = QmpClient.connect(monitor, TIMEOUT, new QmpClient.Listener() {})) {
            server.listen(new Address.Unix(directory.resolve("far.sock")));
            ObjectNode mirror = Json.object()
                    .put("job-id", "j")
                    .put("device", "disk")
                    .put("sync", "full")
                    .put("mode", "existing")
                    .put("format", "raw")
                    .put("target", "nbd+unix:///far?socket=" + file("far.sock"));
            FutureTask<QmpException> late = new FutureTask<>(
                    () -> assertThrows(QmpException.class, () -> second.execute("drive-mirror", mirror, TIMEOUT)));
            Thread.ofPlatform().start(late);
            try {
                await().atMost(TIMEOUT).until(admission::hasQueuedThreads);
                run("blockdev-backup", "{'job-id': 'j', 'device': 'mid', 'sync': 'none', 'target': 'target'}");
            } finally {
                admission.release();
            }
            assertEquals("Job ID 'j' already in use", late.get().description());
        }
        refused("block-export-add", "'type': 'nbd', 'id': 'w', 'node-name': 'target', 'writable': true", "export 'w'");
    }

    private void assertUnavailable(String export) throws Exception {
        String error = assertThrows(
                        IOException.class, () -> daemon.connect(export).close())
                .toString();
        assertTrue(error.contains("job 'j' is changing"), error);
        assertEquals(List.of(), daemon.run("query-disk-health", "{}").findValues("error"));
    }

    private void awaitAvailable(String export) {
        await().atMost(TIMEOUT).ignoreExceptions().untilAsserted(() -> {
            try (RemoteDevice reader = daemon.connect(export)) {
                reader.read(0, ByteBuffer.allocate(512));
            }
        });
    }

    @Test
    @NeedsRoot
    void a_fuse_export_of_the_base_fails_its_reads_during_a_commit() throws Exception {
        Path view = Files.createFile(directory.resolve("view"));
        run(
                "block-export-add",
                "{'type': 'fuse', 'id': 'old', 'node-name': 'source', 'mountpoint': '%s'}".formatted(view));
        run("block-commit", "{'job-id': 'j', 'device': 'disk'}");
        Host.run("sh", "-c", "! cat $0 >/dev/null", view.toString());
        assertEquals(List.of(), daemon.run("query-disk-health", "{}").findValues("error"));
        awaitEvent("BLOCK_JOB_READY");
        run("job-complete", "{'id': 'j'}");
        awaitEvent("BLOCK_JOB_COMPLETED");
        Host.run("cmp", view.toString(), file("source"));
    }

    @Test
    void a_target_that_is_the_export_of_the_source() throws Exception {
        run(
                "blockdev-add",
                ("{'driver': 'raw', 'node-name': 'far', 'file': {'driver': 'nbd', 'export': 'source',"
                                + " 'server': {'type': 'unix', 'path': '%s'}}}")
                        .formatted(file("nbd.sock")));
        for (String command : new String[] {"blockdev-mirror", "blockdev-backup"}) {
            refused(command, "'device': 'disk', 'sync': 'full', 'target': 'far'", "export of this server");
        }
        refused(
                "drive-mirror",
                "'device': 'disk', 'sync': 'full', 'mode': 'existing', 'target': 'nbd+unix:///source?socket=%s'"
                        .formatted(file("nbd.sock")),
                "export of this server");
        run("blockdev-create", "{'job-id': 'j', 'options': {'driver': 'qcow2', 'file': 'far', 'size': 512}}");
        await().atMost(TIMEOUT).until(() -> statuses().contains("concluded"));
        String job = daemon.run("query-jobs", "{}").toString();
        assertTrue(job.contains("export of this server"), job);
        assertArrayEquals(expected, seen());
    }

    @ParameterizedTest
    @ValueSource(strings = {"source", "target"})
    void a_guest_that_reads_single_bytes_does_not_disturb_the_check_for_its_export(String export) throws Exception {
        run("block-export-add", "{'type': 'nbd', 'id': 'other', 'node-name': 'target', 'writable': true}");
        run(
                "blockdev-add",
                "{'driver': 'nbd', 'node-name': 'far', 'export': '%s', 'server': {'type': 'unix', 'path': '%s'}}"
                        .formatted(export, file("nbd.sock")));
        AtomicBoolean ends = new AtomicBoolean();
        FutureTask<Integer> guest = new FutureTask<>(() -> {
            while (!ends.get()) {
                client.read(0, ByteBuffer.allocate(1));
            }
            return 0;
        });
        Thread.ofPlatform().start(guest);
        try {
            for (int round = 0; round < 20; round++) {
                // The bitmap is looked up after the target has been accepted.
                refused(
                        "blockdev-backup",
                        "'device': 'disk', 'sync': 'incremental', 'target': 'far', 'bitmap': 'missing'",
                        export.equals("source") ? "export of this server" : "missing");
            }
        } finally {
            ends.set(true);
            assertEquals(0, guest.get());
        }
    }

    @Test
    void a_missing_object_gets_the_error_class_that_clients_expect() {
        assertEquals(ErrorClass.DEVICE_NOT_FOUND, classOf("block-commit", "{'device': 'none'}"));
        assertEquals(ErrorClass.DEVICE_NOT_ACTIVE, classOf("block-job-dismiss", "{'id': 'none'}"));
        assertEquals(ErrorClass.DEVICE_NOT_ACTIVE, classOf("block-job-finalize", "{'id': 'none'}"));
        assertEquals(ErrorClass.GENERIC_ERROR, classOf("job-dismiss", "{'id': 'none'}"));
    }

    private ErrorClass classOf(String command, String arguments) {
        return assertThrows(QmpException.class, () -> run(command, arguments)).errorClass();
    }

    @Test
    void a_change_of_a_bitmap_that_a_read_only_image_would_lose() throws Exception {
        run("block-dirty-bitmap-add", "{'node': 'top', 'name': 'kept', 'persistent': true}");
        run("blockdev-snapshot-sync", "{'device': 'disk', 'snapshot-file': '%s'}".formatted(file("above")));
        for (String verb : new String[] {"remove", "clear"}) {
            refused("block-dirty-bitmap-" + verb, "'node': 'top', 'name': 'kept'", "read-only");
        }
        refused("block-dirty-bitmap-add", "'node': 'top', 'name': 'new', 'persistent': true", "read-only");
        run("block-dirty-bitmap-disable", "{'node': 'top', 'name': 'kept'}");
        run("block-dirty-bitmap-add", "{'node': 'top', 'name': 'new'}");
        run("block-dirty-bitmap-merge", "{'node': 'top', 'target': 'new', 'bitmaps': ['kept']}");
        refused("block-dirty-bitmap-merge", "'node': 'top', 'target': 'kept', 'bitmaps': ['new']", "read-only");
    }

    private void refused(String command, String arguments, String reason) throws Exception {
        JsonNode nodes = daemon.run("query-named-block-nodes", "{}");
        String output = daemon.refusal(command, "{%s}".formatted(arguments));
        assertTrue(output.contains(reason), output);
        assertEquals(nodes.size(), daemon.run("query-named-block-nodes", "{}").size());
    }
}
