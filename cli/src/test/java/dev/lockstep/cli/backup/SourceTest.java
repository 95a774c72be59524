package dev.lockstep.cli.backup;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Manifest;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileTime;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.node.ObjectNode;

/// Backups of disks that are resized, added, renamed, moved or removed, and of different disks with one name.
@Slow
class SourceTest {
    private static final int CLUSTER = 64 << 10;
    private static final int SIZE = 8 * CLUSTER;

    @TempDir
    Path tempDir;

    private Backups backups() {
        return new Backups(tempDir.resolve("repo"));
    }

    @BeforeEach
    void createDisks() throws IOException {
        Random random = new Random(Seeds.get());
        for (String file : List.of("a.raw", "b.raw")) {
            byte[] bytes = new byte[SIZE];
            random.nextBytes(bytes);
            Files.write(tempDir.resolve(file), bytes);
        }
    }

    /// Serves files, writes to each and backs them up. Returns the type of each disk's backup.
    private String run(Backups backups, String... files) throws Exception {
        try (ServedDisks disks = new ServedDisks(tempDir, files)) {
            List<String> names =
                    Stream.of(files).map(file -> file.split("[=.]", -1)[0]).toList();
            for (String name : names) {
                Backups.write(disks.uri(name), 0, 512, 1 + backups.expected.size());
            }
            backups.run(disks.address, names.stream().map(disks::uri).toArray(NbdUri[]::new));
        }
        Manifest manifest = backups.manifest();
        return String.join(
                " ",
                manifest.backups().getLast().disks().stream()
                        .map(disk -> BackupList.type(manifest.image(disk.file())))
                        .toList());
    }

    @Test
    void another_disk_with_the_same_name_is_rejected_until_the_user_confirms_it() throws Exception {
        Backups backups = backups();
        run(backups, "disk=a.raw");
        assertTrue(assertThrows(IOException.class, () -> run(backups, "disk=b.raw"))
                .toString()
                .matches(".*it is .*b.raw.* are of .*a.raw.*--same-disk.*"));
        assertEquals("incremental", run(backups, "disk=a.raw"));
        Files.delete(tempDir.resolve("a.raw.bitmaps"));
        assertEquals("full", run(backups, "disk=a.raw"));
        backups.sameDisk = true;
        assertEquals("full", run(backups, "disk=b.raw"));
        backups.assertSucceeds("prune", "--keep-last=1");
        assertEquals(List.of(4), backups.assertRestorable());
    }

    @Test
    void a_history_follows_a_disk_that_is_added_renamed_moved_and_removed() throws Exception {
        Backups backups = backups();
        assertEquals("full", run(backups, "a.raw"));
        assertEquals("incremental full", run(backups, "a.raw", "b.raw"));
        assertEquals("incremental incremental", run(backups, "a=b.raw", "b=a.raw"));
        for (String suffix : List.of("", ".bitmaps")) {
            Files.move(tempDir.resolve("a.raw" + suffix), tempDir.resolve("c.raw" + suffix));
        }
        assertEquals("incremental", run(backups, "c.raw"));
        assertEquals("incremental", run(backups, "c.raw"));
        assertEquals(List.of(1, 2, 3, 4, 5), backups.assertRestorable());
        backups.assertSucceeds("prune", "--keep-last=1");
        assertEquals(List.of(3, 5), backups.assertRestorable());
        backups.assertFails("no disk is currently named 'b'", "prune", "--keep-last=1", "--forget-disk=b");
        backups.assertSucceeds("prune", "--keep-last=1", "--forget-disk=a");
        assertEquals(List.of(5), backups.assertRestorable());
        assertEquals(List.of("000005-c.qcow2"), backups.imageFiles());
    }

    @Test
    void a_backup_of_format_1_is_pinned_if_it_may_be_of_another_disk() throws Exception {
        Backups backups = backups();
        run(backups, "disk=a.raw");
        Path file = backups.directory.resolve(Manifest.FILE);
        ObjectNode manifest = ((ObjectNode) Json.parse(Files.readString(file))).put("version", 1);
        for (String added : List.of("pinned", "history", "source", "compressed", "encrypted")) {
            manifest.findParents(added).forEach(parent -> ((ObjectNode) parent).remove(added));
        }
        Files.writeString(file, Json.text(manifest));
        assertEquals("full", run(backups, "disk=b.raw"));
        backups.assertReported("pinning backup 1");
        backups.assertSucceeds("prune", "--keep-last=1");
        assertEquals(List.of(1, 2), backups.assertRestorable());
    }

    @ParameterizedTest
    @ValueSource(ints = {SIZE / 2, SIZE - 512})
    void a_disk_that_was_shrunk_and_grown_again_is_restored_correctly(int shrunk) throws Exception {
        Backups backups = backups();
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            backups.run(disks.address, disks.uri("a"));
            for (int size : List.of(shrunk, SIZE)) {
                disks.execute("block_resize", "{'node-name': 'a-node', 'size': %d}".formatted(size));
            }
            // A later write to the last cluster must not hide the shrink.
            if (shrunk == SIZE / 2) {
                Backups.write(disks.uri("a"), SIZE - 512, 512, 1);
            }
        }
        assertEquals(shrunk == SIZE / 2 ? "full" : "incremental", run(backups, "a.raw"));
        assertEquals("incremental", run(backups, "a.raw"));
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
    }

    @Test
    @NeedsPeers
    void a_shrink_by_qemu_img_is_detected() throws Exception {
        Backups backups = backups();
        String image = tempDir + "/a.qcow2";
        Host.run("qemu-img", "convert", "-f", "raw", "-O", "qcow2", tempDir + "/a.raw", image);
        run(backups, "a.qcow2");
        assertEquals("incremental", run(backups, "a.qcow2"));
        Host.run("qemu-img", "resize", "--shrink", image, "" + SIZE / 2);
        Host.run("qemu-img", "resize", image, "" + SIZE);
        assertEquals("full", run(backups, "a.qcow2"));
        backups.assertReported("a was shrunk and grown again");
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
    }

    @Test
    void a_read_only_view_of_another_servers_disk_is_restored_with_its_changes() throws Exception {
        Backups backups = backups();
        try (ServedDisks writer = new ServedDisks(tempDir, "a.raw");
                ServedDisks view = new ServedDisks(Files.createDirectory(tempDir.resolve("view")))) {
            view.execute(
                    "blockdev-add",
                    "{'driver': 'nbd', 'node-name': 'n', 'read-only': true, 'export': 'a', 'server': {'type': 'unix', 'path': '%s/nbd'}}"
                            .formatted(tempDir));
            view.execute("block-export-add", "{'type': 'nbd', 'id': 'n', 'node-name': 'n'}");
            backups.run(view.address, view.uri("n"));
            Backups.write(writer.uri("a"), CLUSTER, 512, 1);
            backups.run(view.address, view.uri("n"));
        }
        assertEquals(List.of(1, 2), backups.assertRestorable());
        backups.assertReported("has opened n read-only");
    }

    @Test
    void a_read_only_file_is_copied_again_only_after_a_change() throws Exception {
        Backups backups = backups();
        Path file = tempDir.resolve("a.raw");
        try (ServedDisks disks = new ServedDisks(tempDir)) {
            disks.execute(
                    "blockdev-add",
                    "{'driver': 'raw', 'node-name': 'a', 'read-only': true, 'file': {'driver': 'file', 'filename': '%s'}}"
                            .formatted(file));
            disks.execute("block-export-add", "{'type': 'nbd', 'id': 'a', 'node-name': 'a'}");
            backups.run(disks.address, disks.uri("a"));
            backups.run(disks.address, disks.uri("a"));
            FileTime modified = Files.getLastModifiedTime(file);
            Files.write(file, Files.readAllBytes(tempDir.resolve("b.raw")));
            Files.setLastModifiedTime(file, modified);
            backups.run(disks.address, disks.uri("a"));
            backups.run(disks.address, disks.uri("a"));
        }
        Manifest manifest = backups.manifest();
        assertEquals(
                List.of("full", "incremental", "full", "incremental"),
                manifest.backups().stream()
                        .map(it -> BackupList.type(
                                manifest.image(it.disks().getFirst().file())))
                        .toList());
        assertEquals(List.of(1, 2, 3, 4), backups.assertRestorable());
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_file_that_was_replaced_while_it_was_open_is_copied_after_the_restart(boolean readOnly) throws Exception {
        Backups backups = backups();
        Path file = tempDir.resolve("a.raw");
        for (int start = 0; start < 2; start++) {
            try (ServedDisks disks = new ServedDisks(tempDir)) {
                disks.execute(
                        "blockdev-add",
                        "{'driver': 'raw', 'node-name': 'a', 'read-only': %s, 'file': {'driver': 'file', 'filename': '%s'}}"
                                .formatted(readOnly, file));
                disks.execute("block-export-add", "{'type': 'nbd', 'id': 'a', 'node-name': 'a'}");
                if (start == 0) {
                    Files.move(tempDir.resolve("b.raw"), file, StandardCopyOption.ATOMIC_MOVE);
                }
                backups.run(disks.address, disks.uri("a"));
            }
        }
        assertEquals(List.of(1, 2), backups.assertRestorable());
    }

    @Test
    @NeedsPeers
    void an_internal_snapshot_is_not_taken_for_the_disk_whose_bitmap_it_shows() throws Exception {
        Backups backups = backups();
        String image = tempDir + "/a.qcow2";
        Host.run("qemu-img", "convert", "-f", "raw", "-O", "qcow2", tempDir + "/a.raw", image);
        Host.run("qemu-img", "snapshot", "-c", "old", image);
        run(backups, "a.qcow2");
        try (ServedDisks disks = new ServedDisks(tempDir)) {
            disks.execute(
                    "blockdev-add",
                    "{'driver': 'qcow2', 'node-name': 'a', 'read-only': true, 'load-snapshot': 'old', 'file': {'driver': 'file', 'filename': '%s'}}"
                            .formatted(image));
            disks.execute("block-export-add", "{'type': 'nbd', 'id': 'a', 'node-name': 'a'}");
            backups.run(disks.address, disks.uri("a"));
        }
        assertEquals(List.of(1, 2), backups.assertRestorable());
    }

    @ParameterizedTest
    @NeedsPeers
    @CsvSource({
        "nothing, incremental",
        "modified, full",
        "overwritten with its time, full",
        "linked, full",
        "modified while open, incremental",
        "modified before a snapshot, full",
        "replaced while open, full",
        "rebased, full",
        "removed, full"
    })
    void a_changed_backing_file_causes_a_full_backup(String change, String expected) throws Exception {
        Backups backups = backups();
        Path base = tempDir.resolve("a.raw");
        Path other = tempDir.resolve("b.raw");
        // Files of one archive, or of one clock tick, have the same time.
        Files.setLastModifiedTime(other, Files.getLastModifiedTime(base));
        String image = tempDir + "/a.qcow2";
        Host.run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", "a.raw", image);
        try (ServedDisks disks = new ServedDisks(tempDir, "a.qcow2")) {
            backups.run(disks.address, disks.uri("a"));
            if (change.equals("replaced while open")) {
                Files.move(other, base, StandardCopyOption.ATOMIC_MOVE);
            } else if (change.matches("modified (while|before).*")) {
                Files.write(base, Files.readAllBytes(other));
            }
            if (change.endsWith("snapshot")) {
                operate(disks, "'snapshot', 'image': '%s/top.qcow2'".formatted(tempDir));
            }
            backups.run(disks.address, disks.uri("a"));
        }
        if (change.endsWith("snapshot")) {
            backups.assertReported("backing files of a");
            assertEquals(List.of(1, 2), backups.assertRestorable());
            return;
        } else if (change.equals("modified")) {
            Files.write(base, Files.readAllBytes(other));
        } else if (change.equals("linked")) {
            Files.createLink(tempDir.resolve("link"), base);
        } else if (change.startsWith("overwritten")) {
            Files.write(base, Files.readAllBytes(other));
            Files.setLastModifiedTime(base, Files.getLastModifiedTime(other));
        } else if (change.matches("rebased|removed")) {
            Host.run("qemu-img", "rebase", "-u", "-F", "raw", "-b", change.equals("rebased") ? "b.raw" : "", image);
        }
        String type = run(backups, "a.qcow2");
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
        assertEquals(expected, type);
        if (change.equals("linked")) {
            backups.assertReported("a hard link");
        }
        assertEquals("incremental", run(backups, "a.qcow2"));
    }

    @Test
    @NeedsPeers
    void the_servers_own_changes_of_a_backing_chain_keep_backups_incremental() throws Exception {
        Backups backups = backups();
        Host.run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", "a.raw", tempDir + "/a.qcow2");
        try (ServedDisks disks = new ServedDisks(tempDir, "a.qcow2")) {
            backups.run(disks.address, disks.uri("a"));
            for (String operation : List.of(
                    "'snapshot', 'image': '%s/top.qcow2'",
                    "'merge', 'image': '%s/a.qcow2'", "'pull'", "'move', 'image': '%s/moved.raw'")) {
                operate(disks, operation.formatted(tempDir));
                Backups.write(disks.uri("a"), CLUSTER, 512, 1 + backups.expected.size());
                backups.run(disks.address, disks.uri("a"));
                Manifest manifest = backups.manifest();
                String file = manifest.backups().getLast().disks().getFirst().file();
                assertEquals("incremental", BackupList.type(manifest.image(file)), operation);
            }
        }
        assertEquals(List.of(1, 2, 3, 4, 5), backups.assertRestorable());
    }

    private static void operate(ServedDisks disks, String operation) throws Exception {
        disks.execute("disk-start", "{'disk': 'a', 'type': %s}".formatted(operation));
        await().until(() ->
                !disks.execute("query-disks", "{}").at("/0/operation/running").asBoolean());
        assertEquals(
                "", disks.execute("query-disks", "{}").at("/0/operation/error").asString());
    }

    private static void export(ServedDisks disks, String options) throws Exception {
        disks.execute("blockdev-add", "{'node-name': 'n', %s}".formatted(options));
        disks.execute(
                "block-export-add", "{'type': 'nbd', 'id': 'a', 'name': 'a', 'node-name': 'n', 'writable': true}");
    }

    private String file(String name) {
        return "{'driver': 'file', 'filename': '%s'}".formatted(tempDir.resolve(name));
    }

    private String remote() {
        return "'driver': 'nbd', 'export': 'a', 'server': {'type': 'unix', 'path': '%s/nbd'}".formatted(tempDir);
    }

    @ParameterizedTest
    @NeedsPeers
    @ValueSource(booleans = {true, false})
    void a_backing_export_causes_full_backups_unless_it_is_assumed_to_be_unchanged(boolean pulls) throws Exception {
        Backups backups = backups();
        Host.run("qemu-img", "create", "-f", "qcow2", tempDir + "/a.qcow2", "" + SIZE);
        try (ServedDisks template = new ServedDisks(tempDir, "a.raw");
                ServedDisks disks = new ServedDisks(Files.createDirectory(tempDir.resolve("host")))) {
            export(disks, "'driver': 'qcow2', 'file': %s, 'backing': {%s}".formatted(file("a.qcow2"), remote()));
            backups.run(disks.address, disks.uri("a"));
            Backups.write(template.uri("a"), CLUSTER, 512, 1);
            if (pulls) {
                operate(disks, "'pull'");
            }
            assertEquals("full", backups.run(disks.address, disks.uri("a")));
            backups.assertReported(pulls ? "backing files of a" : "--assume-unchanged");
            backups.assumeUnchanged = !pulls;
            assertEquals("incremental", backups.run(disks.address, disks.uri("a")));
        }
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
    }

    @Test
    void a_snapshot_of_an_export_that_the_server_writes_keeps_backups_incremental() throws Exception {
        Backups backups = backups();
        try (ServedDisks _ = new ServedDisks(tempDir, "a.raw");
                ServedDisks disks = new ServedDisks(Files.createDirectory(tempDir.resolve("host")))) {
            export(disks, "'driver': 'raw', 'file': {%s}".formatted(remote()));
            backups.run(disks.address, disks.uri("a"));
            Backups.write(disks.uri("a"), CLUSTER, 512, 1);
            operate(disks, "'snapshot', 'image': '%s/top.qcow2'".formatted(tempDir));
            for (int run = 0; run < 2; run++) {
                assertEquals("incremental", backups.run(disks.address, disks.uri("a")), backups.reported::toString);
            }
        }
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
    }

    @Test
    @NeedsPeers
    void a_data_file_causes_a_full_backup_after_a_restart() throws Exception {
        Backups backups = backups();
        String image = "a.qcow2";
        String options = "data_file=%s/data,data_file_raw=on".formatted(tempDir);
        Host.run("qemu-img", "create", "-f", "qcow2", "-o", options, tempDir + "/" + image, "" + SIZE);
        try (ServedDisks disks = new ServedDisks(tempDir, image)) {
            backups.run(disks.address, disks.uri("a"));
            Backups.write(disks.uri("a"), CLUSTER, 512, 1);
            assertEquals("incremental", backups.run(disks.address, disks.uri("a")));
        }
        Files.write(tempDir.resolve("data"), Files.readAllBytes(tempDir.resolve("b.raw")));
        assertEquals("full", run(backups, image));
        backups.assertReported("/data, whose changes");
        backups.assumeUnchanged = true;
        assertEquals("incremental", run(backups, image));
        assertEquals(List.of(1, 2, 3, 4), backups.assertRestorable());
    }

    @ParameterizedTest
    @NeedsPeers
    @ValueSource(strings = {"nothing", "file", "file of the same name", "backing", "offset"})
    void a_reopen_that_changes_the_data_marks_the_whole_disk(String change) throws Exception {
        Backups backups = backups();
        Host.run("qemu-img", "create", "-f", "qcow2", tempDir + "/a.qcow2", "" + SIZE);
        if (change.equals("offset")) {
            Files.write(tempDir.resolve("a.raw"), new byte[512], StandardOpenOption.APPEND);
        }
        String before = switch (change) {
            case "backing", "nothing" -> "'driver': 'qcow2', 'file': 'a.qcow2', 'backing': 'a.raw'";
            case "offset" -> "'driver': 'raw', 'file': 'a.raw', 'offset': 0, 'size': " + SIZE;
            default -> "'driver': 'raw', 'file': 'a.raw'";
        };
        String after = switch (change) {
            case "nothing" -> before + ", 'discard': 'unmap'";
            case "offset" -> before.replace("'offset': 0", "'offset': 512");
            default -> before.replace("a.raw", "b.raw");
        };
        for (int start = 0; start < 2; start++) {
            try (ServedDisks disks = new ServedDisks(tempDir)) {
                for (String name : List.of("a.raw", "a.qcow2")) {
                    disks.execute("blockdev-add", file(name).replace("{", "{'node-name': '%s', ".formatted(name)));
                }
                export(disks, before);
                backups.run(disks.address, disks.uri("a"));
                if (start == 0) {
                    String other = change.endsWith("name") ? "a.raw" : "b.raw";
                    Files.move(tempDir.resolve("b.raw"), tempDir.resolve(other), StandardCopyOption.ATOMIC_MOVE);
                    disks.execute("blockdev-add", file(other).replace("{", "{'node-name': 'b.raw', "));
                    disks.execute("blockdev-reopen", "{'options': [{'node-name': 'n', %s}]}".formatted(after));
                    backups.run(disks.address, disks.uri("a"));
                    boolean isAll = backups.ownBytes(2, "a") == SIZE;
                    assertEquals(!change.equals("nothing"), isAll);
                    backups.sameDisk = true;
                }
            }
        }
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
    }

    @Test
    void a_node_that_cannot_store_a_bitmap_gets_a_warning_without_monitor_advice() throws Exception {
        Backups backups = backups();
        try (ServedDisks disks = new ServedDisks(tempDir)) {
            disks.execute(
                    "blockdev-add", "{'driver': 'file', 'node-name': 'n', 'filename': '%s/a.raw'}".formatted(tempDir));
            disks.execute("block-export-add", "{'type': 'nbd', 'id': 'n', 'node-name': 'n'}");
            backups.run(disks.address, disks.uri("n"));
            assertEquals("incremental", backups.run(disks.address, disks.uri("n")));
        }
        backups.assertReported("after a restart of the server will be full: only a writable quorum");
        assertEquals(List.of(1, 2), backups.assertRestorable());
    }
}
