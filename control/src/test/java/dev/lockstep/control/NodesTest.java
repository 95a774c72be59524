package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;

/// Tests adding, reopening and using nodes through the monitor.
class NodesTest {
    private static final String DEVICE = "{'driver': 'virtio-blk', 'id': 'd', 'drive': 'n'}";

    @TempDir
    private Path directory;

    private Path file;

    @BeforeEach
    void make() throws IOException {
        file = Files.write(directory.resolve("disk"), new byte[1 << 20]);
    }

    @Test
    void other_programs_are_locked_out_while_a_node_is_in_use() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            add(daemon, "n");
            FileDevice.open(FileOptions.of(file)).close();
            try (FileDevice other = FileDevice.open(FileOptions.of(file))) {
                other.resize(2 << 20);
                assertTrue(daemon.refusal("device_add", DEVICE).contains("\"write\" lock"));
            }
            JsonNode _ = daemon.run("device_add", DEVICE);
            assertThrows(BlockException.class, () -> FileDevice.open(FileOptions.of(file)));
            assertEquals(
                    2 << 20,
                    daemon.run("query-named-block-nodes", "{}")
                            .at("/0/image/virtual-size")
                            .asInt());
            JsonNode _ = daemon.run("device_del", "{'id': 'd'}");
            FileDevice.open(FileOptions.of(file)).close();
        }
    }

    @Test
    void a_filter_does_not_inherit_the_options_of_a_closed_node_with_its_name() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            JsonNode _ = daemon.run("blockdev-add", "{'driver': 'null-co', 'node-name': 'source'}");
            JsonNode _ = daemon.run("blockdev-add", "{'driver': 'null-co', 'node-name': 'target'}");
            JsonNode _ = daemon.run("blockdev-add", """
                    {'driver': 'raw', 'node-name': 'parent',
                     'file': {'driver': 'null-co', 'node-name': 'reused', 'cache': {'no-flush': true}}}""");
            JsonNode _ = daemon.run("blockdev-del", "{'node-name': 'parent'}");
            JsonNode _ = daemon.run("blockdev-backup", """
                    {'job-id': 'job', 'device': 'source', 'target': 'target', 'sync': 'none',
                     'filter-node-name': 'reused'}""");
            List<Boolean> skipsFlushes = daemon.run("query-named-block-nodes", "{}")
                    .valueStream()
                    .filter(node -> node.path("node-name").asString().equals("reused"))
                    .map(node -> node.at("/cache/no-flush").asBoolean())
                    .toList();
            assertEquals(List.of(false), skipsFlushes);
        }
    }

    @Test
    void disks_are_unlocked_once_quit_is_answered() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            daemon.closeOnQuit();
            add(daemon, "n");
            JsonNode _ = daemon.run("device_add", DEVICE);
            JsonNode _ = daemon.run("quit", "{}");
            FileDevice.open(FileOptions.of(file)).close();
        }
    }

    @Test
    void other_programs_can_read_what_an_overlay_covers() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            add(daemon, "n");
            JsonNode _ = daemon.run("device_add", DEVICE);
            FileOptions reading = FileOptions.of(file).asReadOnly();
            assertThrows(BlockException.class, () -> FileDevice.open(reading));
            JsonNode _ = daemon.run(
                    "blockdev-snapshot-sync",
                    "{'device': 'd', 'snapshot-file': '%s'}".formatted(directory.resolve("overlay")));
            FileDevice.open(reading).close();
        }
    }

    @Test
    void a_disk_reports_its_limits() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            add(daemon, "n");
            JsonNode _ = daemon.run("device_add", DEVICE);
            JsonNode _ = daemon.run(
                    "block_set_io_throttle",
                    "{'id': 'd', 'bps': 0, 'bps_rd': 0, 'bps_wr': 0, 'iops': 70, 'iops_max': 90,"
                            + " 'iops_rd': 0, 'iops_wr': 0, 'group': 'g'}");
            JsonNode disk = daemon.run("query-block", "{}").at("/0/inserted");
            assertEquals("n", disk.path("node-name").asString());
            assertEquals("g", disk.path("group").asString());
            assertEquals(70, disk.path("iops").asInt());
            assertEquals(90, disk.path("iops_max").asInt());
        }
    }

    @Test
    void nodes_keep_their_positions_and_names_when_reopened() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            add(daemon, "n");
            JsonNode before = daemon.run("query-named-block-nodes", "{}");
            String same =
                    "{'driver': 'raw', 'node-name': 'n', 'file': {'driver': 'file', 'filename': '%s'}}".formatted(file);
            JsonNode _ = daemon.run("blockdev-reopen", "{'options': [%s]}".formatted(same));
            assertEquals(before, daemon.run("query-named-block-nodes", "{}"));
        }
    }

    @Test
    void files_and_images_are_created_by_jobs_that_remain_until_dismissed() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            String image = directory.resolve("new.qcow2").toString();
            create(daemon, "{'driver': 'file', 'filename': '%s', 'size': 0}".formatted(image));
            String options = "{'driver': 'qcow2', 'size': 1048576, 'cluster-size': 4096, 'version': 'v2',"
                    + " 'file': {'driver': 'file', 'filename': '%s'}}";
            create(daemon, options.formatted(image));
            JsonNode _ = daemon.run(
                    "blockdev-add",
                    "{'driver': 'qcow2', 'node-name': 'q', 'file': {'driver': 'file', 'filename': '%s'}}"
                            .formatted(image));
            JsonNode made = daemon.run("query-named-block-nodes", "{}").at("/0/image");
            assertEquals(1 << 20, made.path("virtual-size").asInt());
            assertEquals(4096, made.path("cluster-size").asInt());
            assertEquals("0.10", made.at("/format-specific/data/compat").asString(), made::toString);
            JsonNode _ =
                    daemon.run("blockdev-create", "{'job-id': 'j', 'options': %s}".formatted(options.formatted(image)));
            assertTrue(outcome(daemon).path("error").asString().contains("lock"));
        }
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '"', textBlock = """
        parallels | 'cluster-size': 65536                            | (4194304 bytes)
        qcow      | 'backing-file': 'below'                          | backing file: below
        vdi       | 'preallocation': 'metadata'                      | file format: vdi
        vhdx      | 'block-size': 2097152, 'log-size': 2097152       | cluster_size: 2097152
        vmdk      | 'subformat': 'streamOptimized', 'hwversion': '6' | create type: streamOptimized
        vmdk      | 'backing-file': 'below'                          | backing file: below
        vpc       | 'force-size': true                               | (4194304 bytes)
        """)
    @NeedsPeers
    void images_of_other_hypervisors_can_be_created(String format, String options, String output) throws Exception {
        Host.run("qemu-img", "create", "-f", "vmdk", directory.resolve("below").toString(), "4M");
        String image = "{'driver': '%s', 'size': %d, %s, 'file': {'driver': 'file', 'filename': '%s'}}";
        try (Monitored daemon = new Monitored(directory)) {
            create(daemon, image.formatted(format, 4 << 20, options, file));
            String info = Host.run("qemu-img", "info", "-f", format, file.toString());
            assertTrue(info.contains(output), info);
            for (String wrong : List.of(
                    image.formatted(format, 1L << 62, options, file),
                    image.formatted(format, -512, options, file),
                    format.matches("vmdk|vhdx|vpc")
                            ? image.formatted(format, 512, "'subformat': 'monolithicFlat'", file)
                            : image.formatted(format, 100, options, file))) {
                JsonNode _ = daemon.run("blockdev-create", "{'job-id': 'j', 'options': %s}".formatted(wrong));
                String error = outcome(daemon).path("error").asString();
                assertTrue(!error.isEmpty() && !error.contains("internal"), wrong + error);
                JsonNode _ = daemon.run("job-dismiss", "{'id': 'j'}");
            }
        }
    }

    @Test
    @Slow
    void encrypted_images_are_created_and_opened_with_a_secret() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            JsonNode _ = daemon.run("object-add", "{'qom-type': 'secret', 'id': 's', 'data': 'password'}");
            String storage = "{'driver': 'file', 'filename': '%s'}".formatted(file);
            create(
                    daemon,
                    "{'driver': 'luks', 'size': 65536, 'key-secret': 's', 'iter-time': 10, 'file': %s}"
                            .formatted(storage));
            String node = "{'driver': '%s', 'node-name': 'e', %s 'file': %s}";
            JsonNode _ = daemon.run("blockdev-add", node.formatted("luks", "'key-secret': 's',", storage));
            JsonNode _ = daemon.run("blockdev-del", "{'node-name': 'e'}");
            Files.write(file, new byte[0]);
            String lock = "'encrypt': {'format': 'luks', 'key-secret': 's'%s},";
            create(
                    daemon,
                    "{'driver': 'qcow2', 'size': 65536, %s 'file': %s}"
                            .formatted(lock.formatted(", 'iter-time': 10"), storage));
            JsonNode _ = daemon.run("blockdev-add", node.formatted("qcow2", lock.formatted(""), storage));
            assertTrue(daemon.run("query-named-block-nodes", "{}")
                    .at("/0/encrypted")
                    .asBoolean());
        }
    }

    private static void create(Monitored daemon, String options) throws Exception {
        JsonNode _ = daemon.run("blockdev-create", "{'job-id': 'j', 'options': %s}".formatted(options));
        JsonNode job = outcome(daemon);
        assertTrue(job.path("error").isMissingNode(), job::toString);
        JsonNode _ = daemon.run("job-dismiss", "{'id': 'j'}");
    }

    private static JsonNode outcome(Monitored daemon) {
        return await().atMost(Duration.ofMinutes(1))
                .until(
                        () -> daemon.run("query-jobs", "{}").path(0),
                        job -> job.path("status").asString().equals("concluded"));
    }

    @Test
    void media_can_be_ejected_and_inserted_and_their_exports_end() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            add(daemon, "n");
            JsonNode _ = daemon.run("device_add", "{'driver': 'scsi-cd', 'id': 'cd', 'drive': 'n'}");
            JsonNode _ = daemon.run("nbd-server-add", "{'device': 'cd'}");
            assertTrue(daemon.refusal("blockdev-remove-medium", "{'id': 'cd'}").contains("Tray"));
            JsonNode _ = daemon.run("eject", "{'id': 'cd'}");
            assertEquals("[]", daemon.run("query-block-exports", "{}").toString());
            assertTrue(daemon.run("query-block", "{}").at("/0/inserted").isMissingNode());
            JsonNode _ = daemon.run("blockdev-insert-medium", "{'id': 'cd', 'node-name': 'n'}");
            assertEquals(
                    "n",
                    daemon.run("query-block", "{}").at("/0/inserted/node-name").asString());
            assertTrue(daemon.refusal("blockdev-del", "{'node-name': 'n'}").contains("cd"));
            JsonNode _ = daemon.run("device_add", DEVICE.replace("'n'", "'cd'"));
            assertTrue(daemon.refusal("eject", "{'id': 'd'}").contains("not removable"));
            JsonNode _ = daemon.run("eject", "{'id': 'cd'}");
            JsonNode _ = daemon.run("device_del", "{'id': 'd'}");
            JsonNode _ = daemon.run("blockdev-del", "{'node-name': 'n'}");
        }
    }

    @Test
    void users_that_require_different_iothreads_cannot_share_a_node() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            add(daemon, "n");
            String export =
                    "{'type': 'nbd', 'id': '%s', 'name': '%s', 'node-name': 'n', 'iothread': '%s', 'fixed-iothread':"
                            + " %s}";
            assertEquals(
                    "iothread \"t\" not found",
                    daemon.refusal("block-export-add", export.formatted("a", "a", "t", false)));
            for (String thread : List.of("t", "u")) {
                JsonNode _ = daemon.run("object-add", "{'qom-type': 'iothread', 'id': '%s'}".formatted(thread));
            }
            JsonNode _ = daemon.run("block-export-add", export.formatted("a", "a", "t", true));
            JsonNode _ = daemon.run("block-export-add", export.formatted("b", "b", "t", true));
            JsonNode _ = daemon.run("block-export-add", export.formatted("c", "c", "u", false));
            assertEquals(
                    "Cannot change iothread of active block backend",
                    daemon.refusal("block-export-add", export.formatted("d", "d", "u", true)));
        }
    }

    private void add(Monitored daemon, String name) throws Exception {
        JsonNode _ = daemon.run(
                "blockdev-add",
                "{'driver': 'raw', 'node-name': '%s', 'file': {'driver': 'file', 'filename': '%s'}}"
                        .formatted(name, file));
    }
}
