package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Arrays;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests snapshots of disks that are in use, taken singly and in transactions.
class SnapshotTest {
    private static final int SIZE = 1 << 20;

    @TempDir
    private Path directory;

    @SuppressWarnings("NullAway.Init")
    private Monitored daemon;

    /// Two raw disks, exported as `a` and `b`.
    @BeforeEach
    void start() throws Exception {
        daemon = new Monitored(directory);
        for (String name : new String[] {"a", "b"}) {
            Path file = directory.resolve(name + ".raw");
            try (RandomAccessFile made = new RandomAccessFile(file.toFile(), "rw")) {
                made.setLength(SIZE);
            }
            JsonNode _ = daemon.run(
                    "blockdev-add",
                    "{'driver': 'raw', 'node-name': '%s', 'file': {'driver': 'file', 'filename': '%s'}}"
                            .formatted(name, file));
            JsonNode _ = daemon.run(
                    "block-export-add",
                    "{'type': 'nbd', 'id': 'e%s', 'node-name': '%s', 'writable': true}".formatted(name, name));
        }
    }

    @AfterEach
    void stop() throws IOException {
        daemon.close();
    }

    @Test
    void a_new_overlay_receives_the_writes_and_records_its_backing_file() throws Exception {
        try (RemoteDevice client = daemon.connect("a")) {
            write(client, 1);
            JsonNode _ = daemon.run("blockdev-snapshot-sync", overlay("ea", "one"));
            write(client, 2);
            JsonNode _ = daemon.run("blockdev-snapshot-sync", overlay("ea", "two"));
            write(client, 3);
            assertEquals(3, read(client));
        }
        daemon.close();
        assertEquals(1, first("a.raw"));
        assertEquals(2, first("one"));
        assertEquals(3, first("two"));
    }

    @Test
    void a_transaction_is_atomic() throws Exception {
        String both = "{'type': 'blockdev-snapshot-sync', 'data': %s}, {'type': 'blockdev-snapshot-sync', 'data': %s}"
                .formatted(overlay("ea", "one"), overlay("eb", "two"));
        int nodes = daemon.run("query-named-block-nodes", "{}").size();
        assertEquals(
                "Transaction aborted using Abort action",
                daemon.refusal("transaction", "{'actions': [%s, {'type': 'abort', 'data': {}}]}".formatted(both)));
        assertEquals(
                "Block format 'raw' used by device 'b' does not support internal snapshots",
                daemon.refusal(
                        "transaction",
                        ("{'actions': [%s, {'type': 'blockdev-snapshot-internal-sync',"
                                        + " 'data': {'device': 'b', 'name': 's'}}]}")
                                .formatted(both)));
        assertEquals(nodes, daemon.run("query-named-block-nodes", "{}").size());
        JsonNode _ = daemon.run("transaction", "{'actions': [%s]}".formatted(both));
        try (RemoteDevice client = daemon.connect("b")) {
            write(client, 4);
        }
        daemon.close();
        assertEquals(0, first("b.raw"));
        assertEquals(4, first("two"));
    }

    @Test
    void two_snapshots_of_one_disk_in_a_transaction_form_a_chain() throws Exception {
        JsonNode _ = daemon.run(
                "transaction",
                ("{'actions': [{'type': 'blockdev-snapshot-sync', 'data': %s},"
                                + " {'type': 'blockdev-snapshot-sync', 'data': %s}]}")
                        .formatted(overlay("ea", "one"), overlay("ea", "two")));
        JsonNode image = daemon.run("query-block", "{}").get(0).at("/inserted/image");
        assertTrue(image.get("backing-filename").asString().endsWith("/one"), image.toString());
        assertTrue(image.at("/backing-image/backing-filename").asString().endsWith("/a.raw"));
    }

    @Test
    void internal_snapshots_are_created_and_deleted_while_the_image_is_in_use() throws Exception {
        JsonNode _ = daemon.run("blockdev-snapshot-sync", overlay("ea", "one"));
        String name = "{'device': 'ea', 'name': 's'}";
        JsonNode _ = daemon.run("blockdev-snapshot-internal-sync", name);
        assertEquals(
                "Snapshot with name 's' already exists on device 'ea'",
                daemon.refusal("blockdev-snapshot-internal-sync", name));
        JsonNode deleted = daemon.run("blockdev-snapshot-delete-internal-sync", name);
        assertEquals("1", deleted.get("id").asString());
        assertEquals(
                "Snapshot with id 'null' and name 's' does not exist on device 'ea'",
                daemon.refusal("blockdev-snapshot-delete-internal-sync", name));
    }

    @Test
    void the_backing_file_name_of_an_image_can_be_changed() throws Exception {
        JsonNode _ = daemon.run(
                "blockdev-snapshot-sync",
                "{'node-name': 'a', 'snapshot-node-name': 'o', 'snapshot-file': '%s'}"
                        .formatted(directory.resolve("one")));
        JsonNode _ =
                daemon.run("change-backing-file", "{'device': 'ea', 'image-node-name': 'o', 'backing-file': 'b.raw'}");
        try (RemoteDevice client = daemon.connect("b")) {
            write(client, 7);
        }
        daemon.close();
        assertEquals(7, first("one"));
    }

    @Test
    void io_limits_can_be_set_and_removed_while_the_disk_is_in_use() throws Exception {
        String limits = "{'id': 'ea', 'bps': %d, 'bps_rd': 0, 'bps_wr': 0, 'iops': 0, 'iops_rd': 0, 'iops_wr': 0}";
        int nodes = daemon.run("query-named-block-nodes", "{}").size();
        JsonNode _ = daemon.run("block_set_io_throttle", limits.formatted(1 << 30));
        JsonNode _ = daemon.run("block_set_io_throttle", limits.formatted(1 << 29));
        assertEquals(nodes + 1, daemon.run("query-named-block-nodes", "{}").size());
        assertEquals(
                "a", daemon.run("query-blockstats", "{}").at("/0/node-name").asString());
        try (RemoteDevice client = daemon.connect("a")) {
            write(client, 5);
            JsonNode _ = daemon.run("blockdev-snapshot-sync", overlay("ea", "one"));
            JsonNode _ = daemon.run("block_set_io_throttle", limits.formatted(0));
            assertEquals(5, read(client));
        }
        assertEquals(nodes + 2, daemon.run("query-named-block-nodes", "{}").size());
    }

    private String overlay(String device, String file) {
        return "{'device': '%s', 'snapshot-file': '%s'}".formatted(device, directory.resolve(file));
    }

    private static void write(RemoteDevice client, int value) throws IOException {
        byte[] bytes = new byte[4096];
        Arrays.fill(bytes, (byte) value);
        client.write(0, ByteBuffer.wrap(bytes), WriteFlag.NONE);
    }

    private static int read(RemoteDevice client) throws IOException {
        ByteBuffer bytes = ByteBuffer.allocate(1);
        client.read(0, bytes);
        return bytes.get(0);
    }

    /// Returns the first byte of an image that is opened by its file name alone.
    private int first(String file) throws IOException {
        ImageSpec spec = new ImageSpec(directory.resolve(file).toString(), file.endsWith(".raw") ? "raw" : null, false);
        try (OpenImage image = OpenImage.open(spec, Inherited.NOTHING.withReadOnly(true), Drivers.all())) {
            ByteBuffer bytes = ByteBuffer.allocate(1);
            image.connect(true).read(0, bytes);
            return bytes.get(0);
        }
    }
}
