package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Guest;
import dev.lockstep.it.History;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Writers;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.InputStream;
import java.io.PrintWriter;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.io.TempDir;

/// Runs a pair through a sequence of failure and maintenance scenarios. Two hosts with two disks each and an etcd
/// run in separate network namespaces. Comments name the corresponding tests in DRBD's suite.
///
/// After each scenario the pair must return to sync without an operator, and both nodes must have every
/// acknowledged write. `-Dlockstep.seed=N` repeats the guest's writes.
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@SuppressWarnings("NullAway.Init")
@NeedsRoot
class PairSituationsIT {
    private static final long SEED = Seeds.get();
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    /// The guest writes to the second disk, below this offset.
    private static final int WRITTEN = 2 << 20;

    /// The number of the link between the hosts. Each host's link to etcd has the host's number.
    private static final int LINK = 0;

    @TempDir
    static Path directory;

    private final Random random = new Random(SEED);
    private final History history = new History();
    private final Namespace arbiter = new Namespace();
    private Host primary = new Host(1);
    private Host secondary = new Host(2);

    private static final class Host {
        final int number;
        final Namespace network = new Namespace();
        Lockstep node;

        Host(int number) {
            this.number = number;
        }

        void start(String options) {
            node = Lockstep.start(
                    network,
                    ("colo node --name vm1 -f raw --disk vda=%1$svda --disk vdb=%1$svdb --export unix:%1$ssock"
                                    + " --checkpoint-every 5 --buffers ram --buffer-limit 32M --insecure --heartbeat-timeout 3"
                                    + " --listen 10.77.0.%2$d:10809 --monitor 10.77.0.%2$d:4444"
                                    + " --peer 10.77.0.%3$d:10809 --peer-monitor 10.77.0.%3$d:4444"
                                    + " --arbiter etcd://10.77.%2$d.1:2379 %4$s")
                            .formatted(file(""), number, 3 - number, options)
                            .split(" "));
        }

        Path file(String name) {
            return directory.resolve(number + "." + name);
        }

        String uri(String disk) {
            return "nbd+unix:///%s?socket=%s".formatted(disk, file("sock"));
        }

        Peer.Result colo(String command) {
            return Peer.run(network.lockstep("colo %s --monitor 10.77.0.%d:4444"
                    .formatted(command, number)
                    .split(" ")));
        }

        /// Queries the status without starting a JVM. Returns an empty string while the monitor is unavailable.
        String status() {
            String ask = """
                    exec 3<>/dev/tcp/10.77.0.$0/4444
                    echo '{"execute": "qmp_capabilities"} {"execute": "colo-status"}' >&3
                    grep -m1 holdsWrites <&3 | tr -d '" '
                    """;
            return network.run("bash", "-c", ask, "" + number).output();
        }

        void awaitStatus(String part) {
            await().atMost(TIMEOUT)
                    .untilAsserted(() -> assertTrue(status().contains(part), () -> part + " " + status() + node));
        }
    }

    /// `connect`, `initial-resync`, `pre-existing-data`.
    @BeforeAll
    void pairUp() throws IOException {
        System.out.printf("-Dlockstep.seed=%d%n", SEED);
        primary.network.connect(secondary.network, LINK);
        for (Host host : List.of(primary, secondary)) {
            arbiter.connect(host.network, host.number);
            Files.writeString(host.file("vda"), "what host %d had".formatted(host.number));
            Peer.run("truncate", "-s", "16M", "" + host.file("vda"), "" + host.file("vdb"))
                    .expectSuccess();
        }
        Process _ = Peer.start(
                directory.resolve("etcd.log"),
                arbiter.command(
                        "etcd",
                        "--data-dir=" + directory.resolve("etcd"),
                        "--listen-client-urls=http://0.0.0.0:2379",
                        "--advertise-client-urls=http://10.77.1.1:2379"));
        primary.start("");
        secondary.start("");
        primary.colo("promote --force").expectSuccess();
        awaitRecovery();
    }

    @AfterAll
    void end() {
        for (Host host : List.of(primary, secondary)) {
            host.network.close();
            host.node.close();
        }
        arbiter.close();
    }

    @AfterEach
    void awaitRecovery() throws IOException {
        List.of(arbiter, primary.network, secondary.network).forEach(Namespace::restoreLinks);
        primary.awaitStatus("role:primary,state:running");
        secondary.awaitStatus("role:secondary,state:running");
        primary.awaitStatus("error:null");
        primary.colo("verify").expectSuccess();
        verify(primary);
        verify(secondary);
    }

    /// `outdate`, `busy-resync`.
    @Test
    void a_cut_link_does_not_change_the_roles() {
        try (Writers guest = guest()) {
            primary.network.cut(LINK);
            secondary.awaitStatus("state:stale");
            awaitWrites();
            assertTrue(secondary.colo("failover").expectErrorLine().contains("is outdated"));
            primary.network.restoreLinks();
            primary.awaitStatus("state:running");
            assertEquals(List.of(), guest.failures());
        }
    }

    /// `quorum-isolate-primary`, `quorum-multi-volume`.
    @Test
    void an_isolated_primary_acknowledges_nothing_and_becomes_the_secondary() throws IOException {
        try (Writers _ = guest()) {
            primary.network.cut(primary.number);
            primary.network.cut(LINK);
            primary.awaitStatus("holdsWrites:true");
            long heldNanos = System.nanoTime();
            awaitChange();
            assertTrue(history.lastAcknowledgedNanos() < heldNanos);
        }
        guest().close();
    }

    /// `quorum-failover-reconnect`.
    @Test
    void a_killed_primary_is_replaced_and_rejoins_as_the_secondary() throws IOException {
        try (Writers _ = guest()) {
            primary.node.kill9();
        }
        awaitChange();
        guest().close();
        secondary.start("");
    }

    /// `quorum`.
    @Test
    void without_the_arbiter_a_pair_continues_and_a_single_node_waits() {
        try (Writers guest = guest()) {
            arbiter.cut(primary.number);
            arbiter.cut(secondary.number);
            primary.awaitStatus("error:etcd");
            awaitWrites();
            secondary.node.kill9();
            primary.awaitStatus("holdsWrites:true");
            secondary.start("");
            awaitWrites();
            assertEquals(List.of(), guest.failures());
        }
    }

    /// `activity-log`.
    @Test
    void the_pair_recovers_after_both_nodes_are_killed() {
        try (Writers _ = guest()) {
            restartBoth("");
        }
    }

    @SoakOnly
    @Test
    void a_primary_with_the_stop_policy_waits_for_its_peer_to_return() throws IOException {
        restartBoth("--on-peer-loss stop");
        awaitRecovery();
        primary.awaitStatus("writes:stop");
        try (Writers guest = guest()) {
            secondary.node.kill9();
            primary.awaitStatus("holdsWrites:true");
            secondary.start("");
            awaitWrites();
            assertEquals(List.of(), guest.failures());
        }
        restartBoth("");
    }

    /// `migrate`, `may-promote`.
    @Test
    void after_a_switchover_the_secondary_forwards_its_clients() throws IOException {
        assertTrue(secondary
                .colo("failover")
                .expectErrorLine()
                .contains("still connected, so run `lockstep colo switchover`"));
        try (Writers _ = guest()) {
            primary.colo("switchover").expectSuccess();
        }
        awaitChange();
        secondary.awaitStatus("state:running");
        Guest.run(secondary.uri("vdb"), "write -P 7 8M 4k");
        Guest.run(primary.uri("vdb"), "read -P 7 8M 4k");
    }

    /// `connect-differing-sizes`.
    @Test
    void a_disk_grows_beyond_the_buffers_under_a_guest_that_reconnects() throws Exception {
        assertTrue(primary.colo("resize 1G").expectErrorLine().contains("vda, vdb"));
        assertTrue(primary.colo("resize --disk vda 1M").expectErrorLine().contains("cannot shrink"));
        RemoteOptions reconnecting =
                RemoteOptions.of(NbdUri.parse(primary.uri("vdb"))).withReconnectDelay(TIMEOUT);
        Path logFile = directory.resolve("qemu-io.log");
        Process qemu = Peer.start(
                logFile,
                "qemu-io",
                "--image-opts",
                "driver=nbd,export=vda,reconnect-delay=60,server.type=unix,server.path=" + primary.file("sock"));
        try (Writers own = new Writers(reconnecting, random, history, WRITTEN).paced();
                PrintWriter typed = new PrintWriter(qemu.outputWriter(), true)) {
            await().atMost(TIMEOUT).until(() -> Files.readString(logFile).contains("qemu-io>"));
            primary.colo("resize --disk vda 1G").expectSuccess();
            typed.println("write -P 5 1M 4k");
            awaitWrites();
            assertEquals(List.of(), own.failures());
        }
        assertEquals(0, qemu.waitFor(), Files.readString(logFile));
        Guest.run(primary.uri("vda"), "read -P 5 1M 4k", "write -P 6 1023M 1M");
        assertEquals(1 << 30, Files.size(secondary.file("vda")));
        assertFalse(secondary.node.errors().contains("the buffers hold"), secondary.node::errors);
    }

    /// `invalidate`, `force-resync`.
    @Test
    void a_copy_that_was_damaged_is_found_and_repaired() throws IOException {
        Files.writeString(secondary.file("vdb"), "damage", StandardOpenOption.WRITE);
        Peer.Result found = primary.colo("verify");
        assertEquals(1, found.exit());
        assertEquals("vdb 0 1048576\n", found.output());
        assertTrue(found.errors().contains("vdb 0 4096 secondary\n"), found::errors);
        primary.colo("verify --repair").expectSuccess();
        primary.colo("verify").expectSuccess();
    }

    private void restartBoth(String options) {
        secondary.node.kill9();
        primary.node.kill9();
        secondary.start(options);
        primary.start(options);
    }

    private void awaitChange() throws IOException {
        Host next = secondary;
        secondary = primary;
        primary = next;
        primary.awaitStatus("role:primary");
        verify(primary);
    }

    private Writers guest() {
        Writers guest = new Writers(primary.uri("vdb"), random, history, WRITTEN).paced();
        awaitWrites();
        return guest;
    }

    private void awaitWrites() {
        int writes = history.size() + 60;
        await().atMost(TIMEOUT)
                .untilAsserted(() -> assertTrue(
                        history.size() > writes, () -> "the guest's writes wait: " + primary.node + secondary.node));
    }

    private void verify(Host host) throws IOException {
        try (InputStream disk = Files.newInputStream(host.file("vdb"))) {
            List<String> findings = History.verify(
                    ByteBuffer.wrap(disk.readNBytes(WRITTEN)), history, new History(), History.Cut.AT_THE_END);
            assertEquals(List.of(), findings.stream().limit(10).toList(), host.node::toString);
        }
    }
}
