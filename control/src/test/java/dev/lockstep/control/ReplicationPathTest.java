package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// A COLO primary allows no checkpoint unless its guest's writes reach the secondary's target disk. The disks are
/// blank, so comparing them finds nothing. The fixture's daemon is the primary.
class ReplicationPathTest extends DaemonFixture {
    private static final String QUORUM = "'vote-threshold': 1, 'read-pattern': 'fifo', 'children': ['%s']";
    private static final String START_PRIMARY = "{'enable': true, 'primary': true}";
    private static final String START_SECONDARY = "{'enable': true, 'primary': false}";

    private final DaemonFixture secondary = new DaemonFixture() {};

    @BeforeEach
    void addDisks() throws Exception {
        Path home = Files.createDirectory(directory.resolve("secondary"));
        secondary.directory = home;
        secondary.startDaemon();
        secondary.addFile("disk", SIZE);
        secondary.addImage("hidden", "qcow2", SIZE, "'backing': 'disk'");
        secondary.addImage("active", "qcow2", SIZE, "'backing': 'hidden'");
        secondary.add("replica", "replication", "'mode': 'secondary', 'top-id': 'top', 'file': 'active'");
        secondary.add("top", "quorum", QUORUM.formatted("replica"));
        secondary.export("target", "disk");
        secondary.export("guest", "top");
        secondary.run("block-export-add", "{'type': 'nbd', 'id': 'read', 'name': 'read-only', 'node-name': 'disk'}");
        addGuest("top");
    }

    @AfterEach
    void stopSecondary() throws Exception {
        // The primary would wait for a lost secondary to flush its writes.
        stopDaemon();
        secondary.stopDaemon();
    }

    private void addGuest(String quorum) throws Exception {
        addFile(quorum + "-disk", SIZE);
        add(quorum, "quorum", QUORUM.formatted(quorum + "-disk"));
        export(quorum, quorum);
    }

    private void link(String quorum, String export) throws Exception {
        add(
                quorum + "-replica",
                "replication",
                "'mode': 'primary', 'file': {'driver': 'nbd', 'node-name': '%s-link', 'export': '%s', 'reconnect-delay': 30, 'server': {'type': 'unix', 'path': '%s'}}"
                        .formatted(quorum, export, secondary.directory.resolve("nbd.sock")));
    }

    private void join(String... quorums) throws Exception {
        run("xen-set-replication", START_PRIMARY);
        for (String quorum : quorums) {
            run("x-blockdev-change", "{'parent': '%s', 'node': '%s-replica'}".formatted(quorum, quorum));
        }
    }

    private String problem() throws Exception {
        return run("query-xen-replication-status", "{}").path("desc").asString();
    }

    private boolean isRedundant() throws Exception {
        return run("query-replication", "{}")
                .valueStream()
                .allMatch(node -> node.get("redundant").asBoolean());
    }

    private void assertReported(String cause) throws Exception {
        await().pollDelay(Duration.ZERO)
                .until(() -> isRedundant() || !(problem().isEmpty() || problem().contains("being compared")));
        assertTrue(problem().contains(cause), problem());
        assertFalse(isRedundant());
    }

    /// Moves the users of a node to the node `new`.
    private static void moveGuest(DaemonFixture host, String node, String how) throws Exception {
        host.addImage("new", "qcow2", SIZE, "'backing': null");
        if (how.equals("snapshot")) {
            host.run("blockdev-snapshot", "{'node': '%s', 'overlay': 'new'}".formatted(node));
        } else {
            assertEquals(
                    "",
                    host.runJob(
                            "blockdev-mirror",
                            "'device': '%s', 'target': 'new', 'sync': 'full'".formatted(node),
                            true));
        }
    }

    @Test
    void a_quorum_never_calls_a_replica_in_sync_and_reports_its_failure() throws Exception {
        secondary.run("xen-set-replication", START_SECONDARY);
        link("top", "target");
        join("top");
        await().pollDelay(Duration.ZERO).until(this::isRedundant);
        assertEquals("write-only", run("query-quorum", "{}").at("/1/state").asString());
        assertTrue(run("quorum-status", "{}").at("/0/healthy").asBoolean());

        secondary.daemon.unexport("target");
        secondary.export("target", "top");
        write("top", 0, 1);
        await().until(() -> !run("quorum-status", "{}").at("/0/healthy").asBoolean());
        assertEquals("write-only", run("query-quorum", "{}").at("/1/state").asString());
    }

    @Test
    void a_link_to_the_secondary_guests_disk_is_rejected() throws Exception {
        link("top", "guest");
        assertRejected("Link it to the export of the target disk", "xen-set-replication", START_PRIMARY);
    }

    @Test
    void a_link_that_reconnects_to_the_secondary_guests_disk_is_reported() throws Exception {
        secondary.run("xen-set-replication", START_SECONDARY);
        link("top", "target");
        join("top");
        await().pollDelay(Duration.ZERO).until(this::isRedundant);
        secondary.daemon.unexport("target");
        secondary.export("target", "top");
        write("top", 0, 1);
        assertReported("Link it to the export of the target disk");
    }

    @Test
    void a_read_only_export_is_reported() throws Exception {
        link("top", "read-only");
        join("top");
        assertReported("writable=on");
    }

    @Test
    void two_disks_cannot_share_a_replica() throws Exception {
        addGuest("other");
        link("top", "target");
        link("other", "target");
        join("top", "other");
        assertReported("same export");
    }

    @Test
    void the_names_of_the_exports_do_not_matter() throws Exception {
        addGuest("other");
        for (String export : List.of("other-disk", "top-disk")) {
            secondary.addFile(export + "-file", SIZE);
            secondary.export(export, export + "-file");
        }
        link("top", "other-disk");
        link("other", "top-disk");
        join("top", "other");
        await().pollDelay(Duration.ZERO).until(this::isRedundant);
    }

    @Test
    void a_secondary_takes_a_checkpoint_before_its_primary_connects() throws Exception {
        secondary.run("xen-set-replication", START_SECONDARY);
        try (var guest = secondary.daemon.connect("guest");
                var secondConnection = secondary.daemon.connect("guest")) {
            guest.write(0, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
            secondConnection.write(1, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
            secondary.run("xen-colo-do-checkpoint", "{}");
            assertEquals(0, secondary.read("guest", 0));
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"snapshot", "mirror"})
    void a_quorum_that_the_guest_has_left_is_reported(String how) throws Exception {
        moveGuest(this, "top", how);
        link("top", "target");
        join("top");
        assertReported("writes bypass");
    }

    @ParameterizedTest
    @ValueSource(strings = {"snapshot", "mirror"})
    void a_disk_that_has_moved_below_its_quorum_is_replicated(String how) throws Exception {
        moveGuest(this, "top-disk", how);
        link("top", "target");
        join("top");
        await().pollDelay(Duration.ZERO).until(this::isRedundant);
        write("top", 0, 1);
        assertEquals(1, secondary.read("target", 0));
    }

    @ParameterizedTest
    @CsvSource({"snapshot, true", "snapshot, false", "mirror, true", "mirror, false"})
    void a_link_that_was_replaced_by_a_local_image_is_reported(String how, boolean running) throws Exception {
        link("top", "target");
        if (running) {
            join("top");
            await().pollDelay(Duration.ZERO).until(this::isRedundant);
        }
        moveGuest(this, "top-link", how);
        if (!running) {
            join("top");
        }
        assertReported("local image");
    }

    @ParameterizedTest
    @ValueSource(strings = {"top", "replica"})
    void a_secondary_that_its_guest_has_left_does_not_start(String node) throws Exception {
        moveGuest(secondary, node, "snapshot");
        secondary.assertRejected("writes bypass", "xen-set-replication", START_SECONDARY);
    }

    /// Adds a link to the quorum `top` without a `replication` node, as QEMU's manual does.
    private static void joinPlain(DaemonFixture host, DaemonFixture peer, String export) throws Exception {
        host.add(
                "nbd0",
                "nbd",
                "'export': '%s', 'detect-zeroes': 'on', 'server': {'type': 'unix', 'path': '%s'}"
                        .formatted(export, peer.directory.resolve("nbd.sock")));
        host.run("x-blockdev-change", "{'parent': 'top', 'node': 'nbd0'}");
    }

    private void awaitPlainInSync() throws Exception {
        await().pollDelay(Duration.ZERO)
                .until(() -> run("quorum-status", "{}").at("/0/healthy").asBoolean());
        assertEquals("", problem());
    }

    @Test
    void a_plain_replica_is_reported_from_the_loss_of_its_link_until_replication_stops() throws Exception {
        secondary.run("xen-set-replication", START_SECONDARY);
        joinPlain(this, secondary, "target");
        assertEquals("", problem());

        secondary.daemon.unexport("target");
        write("top", 0, 1);
        assertTrue(problem().contains("the replica 'nbd0' may lack writes"), problem());

        run("x-blockdev-change", "{'parent': 'top', 'child': 'children.1'}");
        run("blockdev-del", "{'node-name': 'nbd0'}");
        assertTrue(problem().contains("its replica was deleted"), problem());
        run("xen-set-replication", "{'enable': false, 'primary': true, 'failover': true}");
        assertEquals("", problem());
    }

    @Test
    @Slow
    void a_plain_replica_that_returns_is_reported_until_it_has_every_write() throws Exception {
        secondary.run("xen-set-replication", START_SECONDARY);
        joinPlain(this, secondary, "target");
        awaitPlainInSync();

        secondary.daemon.unexport("target");
        await().until(() -> !problem().isEmpty());
        write("top", 0, 1);
        secondary.export("target", "disk");
        await().atMost(Duration.ofMinutes(1)).until(() -> problem().isEmpty());
        assertEquals(1, secondary.read("target", 0));
    }

    @Test
    void the_first_comparison_of_a_plain_replica_is_not_an_error() throws Exception {
        write("top", 0, 1);
        secondary.write("target", 0, 1);
        joinPlain(this, secondary, "target");
        assertEquals("", problem());
    }

    @Test
    void a_plain_link_to_the_secondary_guests_disk_is_reported() throws Exception {
        secondary.run("xen-set-replication", START_SECONDARY);
        joinPlain(this, secondary, "guest");
        assertTrue(problem().contains("Link it to the export of the target disk"), problem());
    }

    @Test
    void a_mirror_that_stores_the_primarys_disk_has_no_replica() throws Exception {
        daemon.unexport("top");
        add("guest", "quorum", QUORUM.formatted("top"));
        joinPlain(this, secondary, "target");
        secondary.daemon.unexport("target");
        await().until(() -> run("query-quorum", "{}").toString().contains("Repair its storage"));
        assertEquals("", problem());
    }

    @Test
    @Slow
    void a_survivor_with_a_plain_replica_is_redundant_and_healthy() throws Exception {
        secondary.run("xen-set-replication", START_SECONDARY);
        secondary.run("xen-set-replication", "{'enable': false, 'primary': false, 'failover': true}");
        await().until(() -> secondary.run("query-replication", "{}").toString().contains("committed"));
        joinPlain(secondary, this, "top");

        // The quorum looks for its children's files every five seconds.
        await().atMost(Duration.ofMinutes(1))
                .during(Duration.ofSeconds(7))
                .until(() ->
                        !secondary.run("query-disk-health", "{}").toString().contains("false"));
        secondary.run("x-blockdev-change", "{'parent': 'top', 'child': 'children.1'}");
        secondary.run("blockdev-del", "{'node-name': 'nbd0'}");
    }

    @Test
    void a_deleted_replica_is_reported_until_it_is_replaced() throws Exception {
        link("top", "target");
        join("top");
        run("x-blockdev-change", "{'parent': 'top', 'child': 'children.1'}");
        run("blockdev-del", "{'node-name': 'top-replica'}");
        assertTrue(problem().contains("its replica was deleted"), problem());
        link("top", "target");
        join("top");
        assertEquals("", problem());
    }
}
