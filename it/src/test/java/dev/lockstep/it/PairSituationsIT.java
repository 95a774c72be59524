package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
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
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.io.TempDir;

/// Runs a pair through a sequence of failure and maintenance scenarios. Two hosts with two disks each and an etcd run
/// in separate network namespaces. Comments name the corresponding tests in DRBD's suite.
///
/// After each scenario the pair must return to sync without an operator, and both nodes must have every acknowledged
/// write. `-Dlockstep.seed=N` repeats the guest's writes.
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@SuppressWarnings("NullAway.Init")
@NeedsRoot
@Order(1)
class PairSituationsIT {
    private static final long SEED = Seeds.get();
    private static final Duration SOON = Duration.ofMinutes(1);

    /// The guest writes below this, to the second disk.
    private static final int WRITTEN = 2 << 20;

    /// The cable between the hosts. That of each to etcd has the host's number.
    private static final int LINK = 0;

    @TempDir
    static Path folder;

    private final Random random = new Random(SEED);
    private final History history = new History();
    private final Namespace arbiter = new Namespace();
    private Host leader = new Host(1);
    private Host follower = new Host(2);

    private static final class Host {
        final int number;
        final Namespace network = new Namespace();
        Lockstep side;

        Host(int number) {
            this.number = number;
        }

        void start(String options) {
            side = Lockstep.start(
                    network,
                    ("colo node --name vm1 -f raw --disk vda=%1$svda --disk vdb=%1$svdb --export unix:%1$ssock"
                                    + " --checkpoint-every 5 --buffers ram --buffer-limit 32M --insecure"
                                    + " --listen 10.77.0.%2$d:10809 --monitor 10.77.0.%2$d:4444"
                                    + " --peer 10.77.0.%3$d:10809 --peer-monitor 10.77.0.%3$d:4444"
                                    + " --arbiter etcd://10.77.%2$d.1:2379 %4$s")
                            .formatted(file(""), number, 3 - number, options)
                            .split(" "));
        }

        Path file(String name) {
            return folder.resolve(number + "." + name);
        }

        String uri(String disk) {
            return "nbd+unix:///%s?socket=%s".formatted(disk, file("sock"));
        }

        Peer.Result colo(String command) {
            return Peer.run(network.lockstep("colo %s --monitor 10.77.0.%d:4444"
                    .formatted(command, number)
                    .split(" ")));
        }

        /// Asked without starting a JVM; empty while the monitor is away.
        String status() {
            String ask = """
                    exec 3<>/dev/tcp/10.77.0.$0/4444
                    echo '{"execute": "qmp_capabilities"} {"execute": "colo-status"}' >&3
                    grep -m1 holdsWrites <&3 | tr -d '" '
                    """;
            return network.run("bash", "-c", ask, "" + number).output();
        }

        void awaitStatus(String part) {
            await().atMost(SOON)
                    .untilAsserted(() -> assertTrue(status().contains(part), () -> part + " " + status() + side));
        }
    }

    /// `connect`, `initial-resync`, `pre-existing-data`.
    @BeforeAll
    void pairUp() throws IOException {
        System.out.printf("-Dlockstep.seed=%d%n", SEED);
        leader.network.connect(follower.network, LINK);
        for (Host host : List.of(leader, follower)) {
            arbiter.connect(host.network, host.number);
            Files.writeString(host.file("vda"), "what host %d had".formatted(host.number));
            Peer.run("truncate", "-s", "16M", "" + host.file("vda"), "" + host.file("vdb"))
                    .expectSuccess();
        }
        Process _ = Peer.start(
                folder.resolve("etcd.log"),
                arbiter.command(
                        "etcd",
                        "--data-dir=" + folder.resolve("etcd"),
                        "--listen-client-urls=http://0.0.0.0:2379",
                        "--advertise-client-urls=http://10.77.1.1:2379"));
        leader.start("");
        follower.start("");
        leader.colo("failover --to latest --force").expectSuccess();
        awaitWhole();
    }

    @AfterAll
    void end() {
        for (Host host : List.of(leader, follower)) {
            host.network.close();
            host.side.close();
        }
        arbiter.close();
    }

    @AfterEach
    void awaitWhole() throws IOException {
        List.of(arbiter, leader.network, follower.network).forEach(Namespace::mend);
        leader.awaitStatus("role:primary,state:running");
        follower.awaitStatus("role:secondary,state:running");
        leader.awaitStatus("error:null");
        leader.colo("verify").expectSuccess();
        judge(leader);
        judge(follower);
    }

    /// `outdate`, `busy-resync`.
    @Test
    void a_cut_link_does_not_change_the_roles() {
        try (Writers guest = guest()) {
            leader.network.cut(LINK);
            follower.awaitStatus("state:stale");
            awaitWrites();
            assertTrue(follower.colo("failover").expectOneSentence().contains("is outdated"));
            leader.network.mend();
            leader.awaitStatus("state:running");
            assertEquals(List.of(), guest.failures());
        }
    }

    /// `quorum-isolate-primary`, `quorum-multi-volume`.
    @Test
    void an_isolated_primary_acknowledges_nothing_and_becomes_the_secondary() throws IOException {
        try (Writers _ = guest()) {
            leader.network.cut(leader.number);
            leader.network.cut(LINK);
            leader.awaitStatus("holdsWrites:true");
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
            leader.side.kill9();
        }
        awaitChange();
        guest().close();
        follower.start("");
    }

    /// `quorum`.
    @Test
    void without_the_arbiter_a_pair_continues_and_a_single_node_waits() {
        try (Writers guest = guest()) {
            arbiter.cut(leader.number);
            arbiter.cut(follower.number);
            leader.awaitStatus("error:etcd");
            awaitWrites();
            follower.side.kill9();
            leader.awaitStatus("holdsWrites:true");
            follower.start("");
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

    @Test
    void a_primary_with_the_stop_policy_waits_for_its_peer_to_return() throws IOException {
        restartBoth("--on-peer-loss stop");
        awaitWhole();
        leader.awaitStatus("writes:stop");
        try (Writers guest = guest()) {
            follower.side.kill9();
            leader.awaitStatus("holdsWrites:true");
            follower.start("");
            awaitWrites();
            assertEquals(List.of(), guest.failures());
        }
        restartBoth("");
    }

    /// `migrate`, `may-promote`.
    @Test
    void after_a_switchover_the_secondary_forwards_its_clients() throws IOException {
        assertTrue(follower.colo("failover").expectOneSentence().contains("still connected"));
        try (Writers _ = guest()) {
            leader.colo("switchover").expectSuccess();
        }
        awaitChange();
        follower.awaitStatus("state:running");
        Guest.run(follower.uri("vdb"), "write -P 7 8M 4k");
        Guest.run(leader.uri("vdb"), "read -P 7 8M 4k");
    }

    /// `connect-differing-sizes`.
    @Test
    void a_disk_grows_beyond_the_buffers_under_a_guest_that_reconnects() throws Exception {
        assertTrue(leader.colo("resize 1G").expectOneSentence().contains("vda, vdb"));
        assertTrue(leader.colo("resize --disk vda 1M").expectOneSentence().contains("cannot shrink"));
        RemoteOptions reconnecting =
                RemoteOptions.of(NbdUri.parse(leader.uri("vdb"))).withReconnectDelay(SOON);
        Path said = folder.resolve("qemu-io.log");
        Process qemu = Peer.start(
                said,
                "qemu-io",
                "--image-opts",
                "driver=nbd,export=vda,reconnect-delay=60,server.type=unix,server.path=" + leader.file("sock"));
        try (Writers own = new Writers(reconnecting, random, history, WRITTEN);
                PrintWriter typed = new PrintWriter(qemu.outputWriter(), true)) {
            await().atMost(SOON).until(() -> Files.readString(said).contains("qemu-io>"));
            leader.colo("resize --disk vda 1G").expectSuccess();
            typed.println("write -P 5 1M 4k");
            awaitWrites();
            assertEquals(List.of(), own.failures());
        }
        assertEquals(0, qemu.waitFor(), Files.readString(said));
        Guest.run(leader.uri("vda"), "read -P 5 1M 4k", "write -P 6 1023M 1M");
        assertEquals(1 << 30, Files.size(follower.file("vda")));
        assertFalse(follower.side.errors().contains("the buffers hold"), follower.side::errors);
    }

    /// `invalidate`, `force-resync`.
    @Test
    void a_copy_that_was_damaged_is_found_and_repaired() throws IOException {
        Files.writeString(follower.file("vdb"), "damage", StandardOpenOption.WRITE);
        Peer.Result found = leader.colo("verify");
        assertEquals(1, found.exit());
        assertEquals("vdb 0 1048576\n", found.output());
        leader.colo("verify --repair").expectSuccess();
    }

    private void restartBoth(String options) {
        follower.side.kill9();
        leader.side.kill9();
        follower.start(options);
        leader.start(options);
    }

    private void awaitChange() throws IOException {
        Host next = follower;
        follower = leader;
        leader = next;
        leader.awaitStatus("role:primary");
        judge(leader);
    }

    private Writers guest() {
        Writers guest = new Writers(leader.uri("vdb"), random, history, WRITTEN);
        awaitWrites();
        return guest;
    }

    private void awaitWrites() {
        int writes = history.size() + 200;
        await().atMost(SOON).until(() -> history.size() > writes);
    }

    private void judge(Host host) throws IOException {
        try (InputStream disk = Files.newInputStream(host.file("vdb"))) {
            List<String> findings = History.judge(
                    ByteBuffer.wrap(disk.readNBytes(WRITTEN)), history, new History(), History.Cut.AT_THE_END);
            assertEquals(List.of(), findings.stream().limit(10).toList(), host.side::toString);
        }
    }
}
