package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that a pair's monitors offer all storage daemon commands, and that none of them breaks the pair.
@NeedsPeers
class PairMonitorIT {
    private static final long SIZE = 16 << 20;

    /// Commands that would make the two disks differ or remove one from the pair.
    private static final String UNSAFE_COMMANDS = """
        blockdev-del {"node-name": "GUEST"}
        blockdev-del {"node-name": "DISK"}
        blockdev-reopen {"options": [{"driver": "file", "node-name": "DISK", "filename": "x"}]}
        block_resize {"node-name": "DISK", "size": 33554432}
        block_resize {"node-name": "GUEST", "size": 33554432}
        blockdev-snapshot {"node": "GUEST", "overlay": "layer"}
        blockdev-snapshot {"node": "DISK", "overlay": "layer"}
        x-blockdev-change {"parent": "GUEST", "node": "layer"}
        nbd-server-add {"device": "vm1", "name": "second", "writable": true}
        nbd-server-add {"device": "DISK", "name": "second", "writable": true}
        nbd-server-add {"device": "filter", "name": "second", "writable": true}
        nbd-server-add {"device": "filter", "name": "vm1"}
        nbd-server-remove {"name": "vm1", "mode": "hard"}
        block-export-del {"id": "vm1", "mode": "hard"}
        """;

    private static final String LIMIT =
            "{\"device\": \"vm1\", \"iops\": 100, \"iops_rd\": 0, \"iops_wr\": 0, \"bps\": 0,"
                    + " \"bps_rd\": 0, \"bps_wr\": 0}";

    @TempDir
    Path directory;

    private Pair pair;

    @BeforeEach
    void make() {
        pair = new Pair(directory, SIZE, "qcow2");
    }

    @AfterEach
    void end() {
        pair.close();
    }

    @Test
    void storage_daemon_commands_work_on_both_nodes_and_across_a_failover() {
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        pair.checkpoint();
        try (Monitor ours = new Monitor(pair.primaryMonitor());
                Monitor theirs = new Monitor(pair.secondaryMonitor())) {
            assertEquals(List.of("local", "remote", "vm1"), nodes(ours));
            assertEquals(List.of("active-disk", "hidden-disk", "secondary-disk"), nodes(theirs));
            assertEquals(List.of("vm1 on vm1"), exports(ours));
            long written = ours.execute("query-blockstats", "{}")
                    .at("/0/stats/wr_bytes")
                    .asLong();
            assertEquals(1 << 20, written);
            assertEquals(List.of("vm1 on active-disk", "vm1-target on secondary-disk"), exports(theirs));
            String copy = readers(ours, "p", "vm1");
            String standby = readers(theirs, "s", "active-disk");
            assertUnsafeCommandsFail(ours, "vm1", "local");
            assertUnsafeCommandsFail(theirs, "active-disk", "secondary-disk");
            refuse(theirs, "block_set_io_throttle " + LIMIT);
            backUp(ours, primary.uri(), 1, 2);
            assertHolds(2, copy);
            assertHolds(1, standby);
            Map<String, Integer> views = Map.of("secondary-disk", 2, "hidden-disk", 1, "active-disk", 1);
            views.forEach((node, value) -> {
                theirs.execute("nbd-server-add", "{\"device\": \"%s\"}".formatted(node));
                assertHolds(value, standby.replace("reader", node));
            });
            pair.checkpoint();
            assertHolds(2, standby);
            for (String node : views.keySet()) {
                assertHolds(2, standby.replace("reader", node));
                theirs.execute("nbd-server-remove", "{\"name\": \"%s\", \"mode\": \"hard\"}".formatted(node));
            }

            primary.kill9();
            pair.failover().expectSuccess();
            assertEquals(List.of("reader on filter", "vm1 on vm1"), exports(theirs));
            backUp(theirs, secondary.uri(), 2, 3);
            assertHolds(3, standby);
            assertEquals(List.of("filter", "layer", "local", "vm1"), nodes(theirs));
            assertUnsafeCommandsFail(theirs, "vm1", "local");

            theirs.execute("nbd-server-stop", "{}");
            theirs.execute("blockdev-del", "{\"node-name\": \"filter\"}");
            theirs.execute("quit", "{}");
        }
        assertEquals(0, secondary.await(), secondary::errors);
        Peer.run("qemu-img", "check", pair.secondaryDisk.toString()).expectSuccess();
        String read = "read -P 3 0 1M";
        Peer.run("qemu-io", "-f", "qcow2", pair.secondaryDisk.toString(), "-c", read)
                .expectSuccess();
    }

    /// Takes a point-in-time copy of the disk while its throttled guest writes other data.
    private void backUp(Monitor monitor, String guest, int before, int after) {
        Path copy = directory.resolve("copy" + before);
        Peer.run("truncate", "-s", "" + SIZE, copy.toString()).expectSuccess();
        monitor.execute("block_set_io_throttle", LIMIT);
        monitor.execute(
                "blockdev-add",
                "{\"driver\": \"file\", \"node-name\": \"copy\", \"filename\": \"%s\"}".formatted(copy));
        monitor.execute(
                "blockdev-backup",
                "{\"job-id\": \"b\", \"device\": \"vm1\", \"target\": \"copy\", \"sync\": \"full\"}");
        Guest.run(guest, "write -P %d 0 1M".formatted(after), "flush");
        await().atMost(Duration.ofMinutes(1))
                .until(() -> monitor.execute("query-jobs", "{}").isEmpty());
        monitor.execute("blockdev-del", "{\"node-name\": \"copy\"}");
        Guest.run(copy.toString(), "read -P %d 0 1M".formatted(before));
        Guest.run(guest, "read -P %d 0 1M".formatted(after));
    }

    /// Adds a filter above the pair and an export of it.
    private String readers(Monitor monitor, String member, String disk) {
        Path layer = directory.resolve(member + ".qcow2");
        Peer.run("qemu-img", "create", "-q", "-f", "qcow2", layer.toString(), "" + SIZE)
                .expectSuccess();
        Path socket = directory.resolve(member + ".nbd");
        monitor.execute(
                "nbd-server-start", "{\"addr\": {\"type\": \"unix\", \"data\": {\"path\": \"%s\"}}}".formatted(socket));
        monitor.execute(
                "blockdev-add", "{\"driver\": \"raw\", \"node-name\": \"filter\", \"file\": \"%s\"}".formatted(disk));
        monitor.execute("nbd-server-add", "{\"device\": \"filter\", \"name\": \"reader\"}");
        monitor.execute(
                "blockdev-add",
                ("{\"driver\": \"qcow2\", \"node-name\": \"layer\", \"backing\": null, \"file\":"
                                + " {\"driver\": \"file\", \"filename\": \"%s\"}}")
                        .formatted(layer));
        return "nbd+unix:///reader?socket=" + socket;
    }

    /// Checks the contents of a read-only export.
    private static void assertHolds(int value, String uri) {
        String read = "read -P %d 0 1M".formatted(value);
        String output = Peer.run("qemu-io", "-r", "-f", "raw", uri, "-c", read)
                .expectSuccess()
                .output();
        assertFalse(output.contains("failed"), output);
    }

    private static void assertUnsafeCommandsFail(Monitor monitor, String guest, String disk) {
        UNSAFE_COMMANDS.replace("GUEST", guest).replace("DISK", disk).lines().forEach(line -> refuse(monitor, line));
    }

    private static void refuse(Monitor monitor, String line) {
        int space = line.indexOf(' ');
        String output = monitor.executeFailing(line.substring(0, space), line.substring(space))
                .path("desc")
                .asString();
        assertTrue(output.matches(".*(vm1|active-disk).*"), line + ": " + output);
    }

    private static List<String> nodes(Monitor monitor) {
        return monitor.execute("query-named-block-nodes", "{}")
                .valueStream()
                .map(node -> node.path("node-name").asString())
                .filter(name -> !name.startsWith("#"))
                .sorted()
                .toList();
    }

    private static List<String> exports(Monitor monitor) {
        return monitor.execute("query-block-exports", "{}")
                .valueStream()
                .map(export -> export.path("id").asString()
                        + " on "
                        + export.path("node-name").asString())
                .sorted()
                .toList();
    }
}
