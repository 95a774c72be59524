package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.it.Tool;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import tools.jackson.databind.JsonNode;

/// Tests the options, errors, exit statuses and signal handling of the `colo` commands.
@Execution(ExecutionMode.CONCURRENT)
@NeedsPeers
class ColoCommandLineIT {
    private static final long SIZE = 1 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private Pair pair;

    @BeforeEach
    void make() {
        pair = new Pair(directory, SIZE);
    }

    @AfterEach
    void end() {
        pair.close();
    }

    @Test
    void invalid_options_are_rejected_and_leave_no_files() throws Exception {
        for (String name : Rounds.sample(List.of("a/b", "", "1vm", "a".repeat(32)), 4)) {
            assertRefused("letters", pair.secondaryCommand("--name", name));
        }
        assertRefused("--insecure", pair.secondaryCommand("--listen", "0.0.0.0:0"));
        assertRefused("--insecure", pair.primaryCommand("--monitor", "[::]:0"));
        assertRefused("--insecure", pair.primaryCommand("--export", "192.0.2.1:1"));
        assertRefused("must be equal", pair.primaryCommand("--secondary", "nbd://[::1]:1/other"));
        assertRefused("none or full", pair.primaryCommand("--sync", "half"));
        assertRefused("--state", pair.secondaryCommand("--disk", "/dev/null"));
        String none = directory.resolve("none.raw").toString();
        assertRefused("No such file", pair.secondaryCommand("--disk", none));
        assertRefused("No such file", pair.primaryCommand("--disk", none));
        assertRefused("two listeners", pair.secondaryCommand("--monitor", "unix:s", "--export", "unix:s"));
        String nowhere = directory.resolve("no/state").toString();
        assertRefused("No such file", pair.primaryCommand("--state", nowhere));
        try (var files = Files.list(directory)) {
            assertEquals(2, files.count(), "only the two disks");
        }
    }

    @Test
    void sigterm_before_the_ready_line_exits_cleanly() throws Exception {
        try (ServerSocket silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            Path output = directory.resolve("output");
            Process primary = Lockstep.launch(
                    output,
                    pair.primaryCommand("--sync", "none", "--secondary-monitor", "127.0.0.1:" + silent.getLocalPort()));
            try (var _ = silent.accept()) {
                primary.destroy();
                assertTrue(primary.waitFor(1, TimeUnit.MINUTES));
                assertEquals(0, primary.exitValue());
                assertEquals("", Files.readString(output));
            } finally {
                primary.destroyForcibly();
            }
        }
        assertFalse(Files.exists(directory.resolve("p.mon")));
    }

    @Test
    void a_secondary_picks_free_ports_and_creates_its_directory() throws Exception {
        Path buffers = directory.resolve("deep/buffers");
        try (Lockstep secondary = Lockstep.start(pair.secondaryCommand(
                "--listen",
                "[::1]:0",
                "--export",
                "[::1]:0",
                "--monitor",
                "127.0.0.1:0",
                "--buffers",
                buffers.toString()))) {
            assertTrue(secondary.uri().matches("nbd://\\[::1]:\\d+/vm1"), secondary.uri());
            assertTrue(Files.isDirectory(buffers));
            String monitor = taken("--monitor", secondary);
            JsonNode status = Lockstep.status(monitor);
            assertEquals(monitor, status.get("monitor").asString());
            assertEquals(secondary.uri(), status.get("export").asString());
            assertEquals(taken("--listen", secondary), status.get("listen").asString());
            assertEquals("secondary", status.get("role").asString());
            assertEquals("waiting", status.get("state").asString());
            assertEquals(0, status.get("epoch").asLong());
            assertEquals(0, status.get("bufferedBytes").asLong());
            assertTrue(status.get("peer").isNull());
            assertTrue(status.get("generation").isNull());
            assertFalse(status.get("inSync").asBoolean());
            String printed = Guest.runFailing(secondary.uri(), "read 0 4k");
            assertTrue(printed.contains("Input/output error"), printed);
            printed = Guest.runFailing(secondary.uri(), "write 0 4k");
            assertTrue(printed.contains("Input/output error"), printed);
            assertRefused("never in sync", "colo", "failover", "--monitor", monitor);
            startOn(status.get("listen").asString(), monitor);
            assertEquals(0, secondary.terminate(), secondary::errors);
            List<String> warnings = secondary.warnings();
            assertFalse(warnings.isEmpty());
            warnings.forEach(it -> assertTrue(it.contains("no checkpoint yet; check the status of the disk"), it));
            assertEquals(List.of(), secondary.furtherOutput());
        }
    }

    /// Starts a primary whose monitor also uses a free port.
    private void startOn(String listen, String secondaryMonitor) {
        try (Lockstep primary = Lockstep.start(pair.primaryCommand(
                "--sync",
                "full",
                "--secondary",
                listen,
                "--secondary-monitor",
                secondaryMonitor,
                "--monitor",
                "127.0.0.1:0"))) {
            Pair.awaitState(taken("--monitor", primary), "running");
            await().atMost(TIMEOUT).until(() -> primary.errors().contains("100 %"));
            assertEquals(0, primary.terminate(), primary::errors);
        }
    }

    /// Returns the free port chosen for an option, as logged on standard error.
    private static String taken(String option, Lockstep node) {
        Matcher line = Pattern.compile(option + " \\S+ is (\\S+)").matcher(node.errors());
        assertTrue(line.find(), node::errors);
        return line.group(1);
    }

    @Test
    void a_running_pair_rejects_commands_that_would_break_it() {
        pair.startSecondary("--mode", "checkpoint");
        Lockstep primary = pair.startPrimary("--sync", "full", "--checkpoint-every", "0.2");
        Pair.awaitState(pair.primaryMonitor(), "running");
        long epoch = pair.primaryStatus().get("epoch").asLong();
        await().atMost(TIMEOUT).until(() -> pair.primaryStatus().get("epoch").asLong() > epoch + 2);
        assertRefused("run the command on the primary", "colo", "checkpoint", "--monitor", pair.secondaryMonitor());
        assertTrue(pair.failover().expectErrorLine().contains("still connected"));
        assertRefused("already the primary", "colo", "failover", "--monitor", pair.primaryMonitor());
        assertRefused(
                "only a degraded primary",
                "colo",
                "resync",
                "--secondary",
                pair.secondaryUri(),
                "--secondary-monitor",
                pair.secondaryMonitor(),
                "--monitor",
                pair.primaryMonitor());
        for (Path disk : List.of(pair.primaryDisk, pair.secondaryDisk)) {
            String printed = Guest.runFailing(disk.toString(), "read 0 4k");
            assertTrue(printed.contains("lock"), printed);
        }
        JsonNode status = pair.primaryStatus();
        assertEquals("primary", status.get("role").asString());
        assertEquals("running", status.get("state").asString());
        assertTrue(status.get("inSync").asBoolean());
        assertEquals(0, status.get("bufferedBytes").asLong());
        assertTrue(status.get("peer").get("connected").asBoolean());
        assertTrue(status.get("peer").get("lastHeardMs").isIntegralNumber());
        assertEquals(
                status.get("generation").asString(),
                pair.secondaryStatus().get("generation").asString());
        assertEquals(0, primary.terminate(), primary::errors);
        Pair.awaitState(pair.secondaryMonitor(), "waiting");
        assertTrue(pair.secondaryStatus().get("inSync").asBoolean());
        String text = Tool.succeed("colo", "status", "--monitor", pair.secondaryMonitor());
        assertTrue(text.contains("in sync     at the last clean stop; unknown until the peer connects"), text);
    }

    @Test
    void status_waits_for_a_node_that_has_not_started() throws Exception {
        Path output = directory.resolve("status.out");
        Process status = Lockstep.launch(output, "colo", "status", "--wait", "--monitor", pair.primaryMonitor());
        try {
            await().atMost(Lockstep.RUN_LIMIT)
                    .until(() -> Files.readString(output).contains("waiting for the server to start"));
            pair.startSecondary();
            pair.startPrimary("--sync", "full");
            assertTrue(status.waitFor(Lockstep.RUN_LIMIT));
            String printed = Files.readString(output);
            assertEquals(0, status.exitValue(), printed);
            assertTrue(printed.contains("in sync     yes"), printed);
        } finally {
            status.destroyForcibly();
        }
    }

    @Test
    void incompatible_disks_are_rejected_with_a_one_line_error() throws Exception {
        Path large = Files.write(directory.resolve("large.raw"), new byte[2 << 20]);
        pair.startSecondary();
        assertRefused(
                "same --name", pair.primaryCommand("--sync", "full", "--name", "vm2", "--secondary", otherName()));
        assertRefused(
                "Connection refused", pair.primaryCommand("--sync", "full", "--secondary", "nbd://127.0.0.1:1/vm1"));
        assertRefused(
                "export for guests",
                pair.primaryCommand(
                        "--sync", "full", "--secondary", "nbd+unix:///vm1?socket=" + directory.resolve("s.sock")));
        assertRefused(
                "not a monitor",
                pair.primaryCommand("--sync", "full", "--secondary-monitor", "127.0.0.1:" + pair.targetPort()));
        assertRefused("differ in size", pair.primaryCommand("--sync", "full", "--disk", large.toString()));
        try (PeerServer qemu = PeerServer.startIn(
                directory, "qemu-nbd", "-f", "raw", "-t", "-k", "SOCKET", pair.primaryDisk.toString())) {
            // qemu-nbd listens before it opens and locks the image.
            Guest.run(qemu.uri(), "read 0 512");
            assertRefused("lock", pair.primaryCommand("--sync", "full"));
        }
        assertEquals("waiting", pair.secondaryStatus().get("state").asString());
    }

    private String otherName() {
        return pair.secondaryUri().replace("/vm1", "/vm2");
    }

    @Test
    void the_state_file_of_another_disk_is_not_trusted() throws Exception {
        try (Lockstep secondary = pair.startSecondary();
                Lockstep primary = pair.startPrimary("--sync", "none")) {
            assertEquals(0, primary.terminate(), primary::errors);
            assertEquals(0, secondary.terminate(), secondary::errors);
        }
        pair.startSecondary();
        Path other = Files.writeString(directory.resolve("other.raw"), "x".repeat((int) SIZE));
        Peer.Result refused =
                Lockstep.run(pair.primaryCommand("--disk", "" + other, "--state", pair.primaryDisk + ".lockstep"));
        assertEquals(1, refused.exit());
        assertTrue(refused.errors().contains("it was replaced"), refused::errors);
        assertTrue(refused.errors().contains("--sync full"), refused::errors);
        assertEquals("waiting", pair.secondaryStatus().get("state").asString());
        pair.startPrimary();
    }

    @SoakOnly
    @Test
    void under_stop_a_write_waits_for_a_new_secondary() throws Exception {
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none", "--on-peer-loss", "stop");
        Guest.run(primary.uri(), "write -P 1 0 4k");
        secondary.kill9();
        Pair.awaitState(pair.primaryMonitor(), "degraded");
        Process held = Peer.start(
                directory.resolve("held.log"), "qemu-io", "-f", "raw", primary.uri(), "-c", "write -P 2 0 4k");
        try (Pair next = new Pair(Files.createDirectory(directory.resolve("next")), SIZE)) {
            assertFalse(held.waitFor(1, TimeUnit.SECONDS), "the write was not held");
            next.startSecondary();
            Tool.succeed(
                    "colo",
                    "resync",
                    "--secondary",
                    next.secondaryUri(),
                    "--secondary-monitor",
                    next.secondaryMonitor(),
                    "--monitor",
                    pair.primaryMonitor());
            assertTrue(held.waitFor(1, TimeUnit.MINUTES));
            assertEquals(0, held.exitValue());
            Pair.awaitState(pair.primaryMonitor(), "running");
            Tool.succeed("colo", "checkpoint", "--monitor", pair.primaryMonitor());
            assertEquals(-1, Files.mismatch(pair.primaryDisk, next.secondaryDisk));
            Guest.run(primary.uri(), "read -P 2 0 4k");
        } finally {
            held.destroyForcibly();
        }
    }

    @Test
    void a_lost_heartbeat_command_on_both_nodes_ends_replication_as_in_qemu() {
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 4k");
        pair.checkpoint();
        try (Monitor monitor = new Monitor(pair.primaryMonitor())) {
            assertFalse(monitor.execute("query-xen-replication-status", "{}")
                    .get("error")
                    .asBoolean());
            assertTrue(monitor.execute("query-status", "{}").get("running").asBoolean());
            monitor.execute("xen-colo-do-checkpoint", "{}");
            assertNotNull(monitor.execute("query-block-exports", "{}").get(0));
            assertNotNull(monitor.execute("query-named-block-nodes", "{}").get(0));
        }
        primary.kill9();
        Pair.awaitState(pair.secondaryMonitor(), "degraded");
        try (Monitor monitor = new Monitor(pair.secondaryMonitor())) {
            Guest.run(secondary.uri(), "write -P 3 0 4k");
            long epoch = monitor.execute("colo-status", "{}").get("epoch").asLong();
            monitor.execute("xen-colo-do-checkpoint", "{}");
            assertEquals(
                    epoch + 1, monitor.execute("colo-status", "{}").get("epoch").asLong());
            Guest.run(secondary.uri(), "read -P 1 0 4k");
            monitor.execute("x-colo-lost-heartbeat", "{}");
            monitor.execute("query-status", "{}"); // events follow the reply to what caused them
            assertTrue(monitor.sawEvent("COLO_EXIT"));
        }
        Pair.awaitState(pair.secondaryMonitor(), "degraded");
        assertEquals("primary", pair.secondaryStatus().get("role").asString());
        assertTrue(pair.failover("--force").expectErrorLine().contains("already the primary"));
        assertEquals(0, secondary.terminate(), secondary::errors);
        Lockstep again = pair.startSecondary();
        assertEquals("primary", pair.secondaryStatus().get("role").asString());
        assertEquals("degraded", pair.secondaryStatus().get("state").asString());
        Guest.run(again.uri(), "read -P 1 0 4k", "write -P 4 0 4k", "flush");
        assertRefused("a primary itself", pair.primaryCommand("--sync", "full"));
    }

    @Test
    void a_primary_ordered_to_run_alone_notifies_its_secondary() {
        pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        try (Monitor monitor = new Monitor(pair.primaryMonitor())) {
            monitor.execute("x-colo-lost-heartbeat", "{}");
        }
        Guest.run(primary.uri(), "write -P 1 0 4k", "flush");
        Pair.awaitState(pair.secondaryMonitor(), "stale");
        assertRefused(
                "cannot connect",
                "colo",
                "resync",
                "--secondary",
                "nbd://127.0.0.1:1/vm1",
                "--secondary-monitor",
                "unix:" + directory.resolve("nobody"),
                "--monitor",
                pair.primaryMonitor());
        String peer = pair.primaryStatus().get("peer").get("address").asString();
        assertEquals("127.0.0.1:" + pair.monitorLink.port(), peer);
        assertTrue(pair.failover().expectErrorLine().contains("is outdated"));
        assertEquals(0, primary.terminate(), primary::errors);
        assertRefused("its peer", pair.secondaryCommand("--disk", pair.primaryDisk.toString()));
    }

    private static void assertRefused(String reason, String... command) {
        boolean server = List.of("primary", "secondary").contains(command[1]);
        Peer.Result result = server ? Lockstep.run(command) : Tool.run(command);
        String printed = result.expectErrorLine();
        assertTrue(printed.contains(reason), printed);
        assertEquals("", result.output());
    }
}
