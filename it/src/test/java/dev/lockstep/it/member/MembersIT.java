package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Browser;
import dev.lockstep.it.FlushingGuest;
import dev.lockstep.it.FlushingGuest.Connection;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.MethodOrderer;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.TestMethodOrder;
import org.junit.jupiter.api.extension.AfterTestExecutionCallback;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Runs three members with TLS and etcd, each a [MemberHost], through faults and changes while a client writes.
///
/// The tests are stages that share the volume. Each begins with all members in sync, and ends with the check that the
/// disks are equal and hold every flushed write. No client request on a surviving host may fail.
@SuppressWarnings("NullAway.Init")
@NeedsRoot
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@TestMethodOrder(MethodOrderer.OrderAnnotation.class)
class MembersIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final String ETCD = "10.78.0.1:2379";

    /// Not used by the guest.
    private static final long SPARE_OFFSET = 2 << 20;

    private final Random random = new Random(Seeds.get());
    private final FlushingGuest guest = new FlushingGuest(Seeds.get());
    private final ExecutorService background = Executors.newCachedThreadPool();
    private final List<MemberHost> hosts = new ArrayList<>();
    private final List<MemberHost> members = new ArrayList<>();
    private Path directory;
    private Namespace lan;
    private MemberHost primary;

    @RegisterExtension
    final AfterTestExecutionCallback logs = context ->
            context.getExecutionException().ifPresent(_ -> hosts.forEach(host -> System.out.println(host.log())));

    /// A client that writes and flushes in the background, and has a reader on each other member's host.
    private final class Load implements AutoCloseable {
        private final Connection writer;
        private final Map<MemberHost, Connection> readers = new HashMap<>();
        private final AtomicInteger rounds = new AtomicInteger();
        private final Future<?> task;
        private volatile boolean stopped;

        Load(String uri) throws Exception {
            writer = guest.connect(uri);
            for (MemberHost host : members) {
                readers.put(host, guest.connect(host.uri()));
            }
            task = background.submit(() -> {
                while (!stopped) {
                    writer.write(10);
                    if (rounds.incrementAndGet() % 3 == 0) {
                        writer.flush();
                    }
                    // Leaves the processors to the nodes.
                    LockSupport.parkNanos(Duration.ofMillis(100).toNanos());
                }
                return null;
            });
            awaitWrites();
        }

        void awaitWrites() throws Exception {
            int wanted = rounds.get() + 3;
            await().atMost(TIMEOUT).until(() -> rounds.get() >= wanted || task.isDone());
            if (task.isDone()) {
                task.get();
            }
        }

        void closeReader(MemberHost host) {
            Objects.requireNonNull(readers.remove(host)).close();
        }

        /// Stops writing, and checks the readers and the disks of some hosts.
        void finish(List<MemberHost> survivors) throws Exception {
            awaitWrites();
            stopped = true;
            task.get();
            writer.flush();
            for (MemberHost host : survivors) {
                if (readers.containsKey(host)) {
                    readers.get(host).check();
                }
            }
            awaitInSync(survivors);
            compareDisks(survivors);
        }

        @Override
        public void close() {
            stopped = true;
            writer.close();
            readers.values().forEach(Connection::close);
        }
    }

    @BeforeAll
    void set_up(@TempDir Path temporary) throws Exception {
        directory = temporary;
        lan = new Namespace();
        lan.becomeSwitch();
        Process _ = Peer.start(
                directory.resolve("etcd.log"),
                lan.enter(
                                "etcd",
                                "--data-dir=" + directory.resolve("etcd"),
                                "--listen-client-urls=http://" + ETCD,
                                "--advertise-client-urls=http://" + ETCD)
                        .command()
                        .toArray(String[]::new));
        for (int count = 0; count < 3; count++) {
            members.add(createHost());
        }
        Tool.succeed("colo init --name vm1 --disk disk.raw --dir %s --arbiter etcd://%s %s %s %s"
                .formatted(directory, ETCD, members.get(0), members.get(1), members.get(2))
                .split(" ", -1));
        for (MemberHost host : members) {
            Path written = directory
                    .resolve(host.equals(members.getFirst()) ? "" : "vm1.peer/" + host)
                    .resolve("vm1.pair");
            host.configure(Files.readString(written) + "heartbeat-timeout = 4\nio-timeout = 20\n");
        }
        members.parallelStream().forEach(MemberHost::start);
        await().atMost(TIMEOUT)
                .untilAsserted(() -> members.getFirst().run("colo promote vm1").expectSuccess());
    }

    private MemberHost createHost() throws IOException {
        int number = 11 + hosts.size();
        hosts.add(new MemberHost(lan, number, directory.resolve("host" + number), random.nextLong()));
        return hosts.getLast();
    }

    /// Repairs the network, starts the nodes that are down, and waits until all members are in sync.
    @BeforeEach
    void recover() {
        members.forEach(host -> host.network.restoreLinks());
        members.parallelStream().forEach(MemberHost::start);
        awaitInSync(members);
    }

    @AfterEach
    void check_every_disk() throws Exception {
        recover();
        try (Connection client = guest.connect(primary.uri())) {
            client.check();
        }
        compareDisks(members);
    }

    @AfterAll
    void tear_down() {
        hosts.forEach(MemberHost::close);
        lan.close();
        background.close();
    }

    @Test
    @Order(1)
    void the_primary_is_killed() throws Exception {
        MemberHost victim = primary;
        try (Load load = new Load(secondary(0).uri())) {
            victim.kill();
            load.finish(without(victim));
        }
        String status = primary.run("colo status vm1").expectSuccess().output();
        assertHas(
                status,
                "primary, degraded: it is serving with 2 of 3 copies in sync",
                victim + ": secondary, disconnected");
        assertHas(
                primary.page("/metrics"),
                "lockstep_pair_member_state{member=\"%s\",pair=\"vm1\",state=\"disconnected\"} 1.0".formatted(victim),
                "lockstep_pair_in_sync_replicas{pair=\"vm1\"} 2.0",
                "lockstep_pair_min_replicas{pair=\"vm1\"} 2.0",
                "lockstep_pair_in_sync{pair=\"vm1\"} 0.0",
                "lockstep_pair_peer_connected{pair=\"vm1\"} 0.0",
                "lockstep_pair_arbiter{arbiter=\"available\"");

        // The guard for libvirt passes over the host that is down, and finds the guest on the other one.
        MemberHost other = without(victim).get(without(victim).indexOf(primary) ^ 1);
        Path ssh = Files.writeString(
                primary.directory.resolve("ssh"),
                "#!/bin/sh\ncase $* in *%s*) echo vm1 ;; *) exit 255 ;; esac\n".formatted(other));
        assertTrue(ssh.toFile().setExecutable(true));
        assertHas(
                primary.runProgram("packaging/hooks/libvirt-guard vm1 prepare").errors(), "it is running on " + other);
    }

    @Test
    @Order(2)
    @SoakOnly
    void a_member_that_reaches_all_but_the_primary_is_dropped() throws Exception {
        MemberHost before = primary;
        MemberHost victim = secondary(1);
        try (Load load = new Load(primary.uri())) {
            victim.network.cutFrom(primary.address);
            load.finish(without(victim));
        }
        assertEquals(before, primary);
        assertHas(primary.page("/status.json"), "\"what\":\"member\",\"from\":\"in-sync\",\"to\":\"disconnected\"");
    }

    @Test
    @Order(3)
    void the_primary_is_cut_off() throws Exception {
        MemberHost victim = primary;
        try (Load load = new Load(secondary(1).uri())) {
            victim.isolate();
            load.finish(without(victim));
        }
    }

    @Test
    @Order(4)
    void the_drive_of_the_primary_fails_under_its_client() throws Exception {
        MemberHost victim = primary;
        try (Load load = new Load(victim.uri())) {
            victim.drives.run("fail data");
            await().atMost(TIMEOUT)
                    .until(() -> victim.status().path("role").asString().equals("secondary"));
            load.finish(without(victim));
        } finally {
            victim.drives.run("repair data");
        }
    }

    @Test
    @Order(5)
    @SoakOnly
    void writes_wait_when_the_primary_loses_power_while_a_member_is_away() throws Exception {
        MemberHost victim = primary;
        MemberHost away = secondary(0);
        MemberHost last = secondary(1);
        try (Load load = new Load(last.uri())) {
            load.closeReader(away);
            away.kill();
            awaitInSync(without(away));
            load.awaitWrites();
            victim.cutPower();
            await().atMost(TIMEOUT).until(() -> last.status().path("holdReason").isString());
            assertHas(last.run("colo status vm1").expectSuccess().output(), "writes      wait for ");
            away.start();
            load.finish(without(victim));
        }
    }

    @Test
    @Order(6)
    void backups_stay_incremental_across_a_switchover_and_the_disks_grow() throws Exception {
        MemberHost before = primary;
        MemberHost chosen = secondary(1);
        String backup = "backup run --pair vm1 --repo " + directory.resolve("backups");
        try (Load load = new Load(secondary(0).uri())) {
            before.run(backup).expectSuccess();
            assertEquals(
                    "vm1: %s is the primary now\n".formatted(chosen),
                    secondary(0)
                            .run("colo switchover vm1 --to " + chosen)
                            .expectSuccess()
                            .output());
            load.finish(members);
        }
        assertEquals(chosen, primary);
        await().atMost(TIMEOUT)
                .until(() -> Files.readString(chosen.hookLog()).endsWith("primary switchover\n")
                        && Files.readString(before.hookLog()).endsWith("secondary switchover\n"));
        String report = chosen.run(backup).expectSuccess().errors();
        assertFalse(report.contains("full backup"), report);
        Path restored = directory.resolve("restored.raw");
        try (Stream<Path> files = Files.list(directory.resolve("backups"))) {
            Path newest = files.filter(file -> file.toString().endsWith(".qcow2"))
                    .max(Path::compareTo)
                    .orElseThrow();
            Tool.succeed("img", "convert", "-O", "raw", newest.toString(), restored.toString());
        }
        assertEquals(-1, Files.mismatch(restored, chosen.disk()));

        try (Load load = new Load(before.uri())) {
            assertEquals(
                    "vm1: all disks have 83886080 bytes\n",
                    before.run("colo resize vm1 80M").expectSuccess().output());
            load.finish(members);
        }
        assertEquals(80 << 20, Files.size(before.disk()));
    }

    @Test
    @Order(7)
    void the_primary_is_replaced_under_an_attached_client() throws Exception {
        MemberHost old = primary;
        MemberHost added = createHost();
        try (RandomAccessFile disk = new RandomAccessFile(added.disk().toFile(), "rw")) {
            disk.setLength(Files.size(old.disk()));
        }
        try (Lockstep attached = Lockstep.start(
                        lan,
                        "colo",
                        "attach",
                        "--config=" + old.config(),
                        "--export=unix:" + directory.resolve("attached"));
                Load load = new Load(attached.uri())) {
            added.configure(secondary(0)
                    .run("colo member add vm1 " + added)
                    .expectSuccess()
                    .output());
            added.start();
            members.add(added);
            awaitInSync(members);
            assertHas(old.run("colo member remove vm1 " + old).expectErrorLine(), "is the primary");
            old.run("colo switchover vm1 --to " + added).expectSuccess();
            old.run("colo member remove vm1 " + old).expectSuccess();
            members.remove(old);
            load.awaitWrites();
            assertEquals(0, old.node().terminate());
            load.finish(members);
        }
        String list = added.run("colo member list vm1").expectSuccess().output();
        assertTrue(
                list.matches("MEMBER .*\n(\\S+ +secondary +in-sync +yes .*\n){2}%s +primary .*\n".formatted(added)),
                list);
    }

    @Test
    @Order(8)
    void all_hosts_lose_power() throws Exception {
        try (Load _ = new Load(secondary(0).uri())) {
            members.forEach(MemberHost::suspend);
            members.parallelStream().forEach(MemberHost::cutPower);
        }
        // For the next stage. It is costly, so the earlier ones run without it.
        for (MemberHost host : members) {
            Files.writeString(host.config(), "verify-every = 3\n", StandardOpenOption.APPEND);
        }
    }

    @Test
    @Order(9)
    void verification_outvotes_and_repairs_the_primary() throws Exception {
        await().atMost(TIMEOUT)
                .untilAsserted(() -> primary.run("colo verify vm1").expectSuccess());
        Rot.keepingChecksum(primary.disk(), SPARE_OFFSET);
        await().atMost(TIMEOUT)
                .untilAsserted(() -> assertHas(
                        primary.page("/metrics"),
                        "lockstep_pair_verification_differing_bytes{pair=\"vm1\"} 4096.0",
                        "lockstep_pair_verification_age_seconds"));
        String page = primary.network
                .run(Browser.dumpCommand("http://" + MemberHost.METRICS, directory.resolve("profile")))
                .expectSuccess()
                .output();
        Browser.assertShows(page, "The copies differ", ">3 of 3<", primary + " (this node)", ">" + secondary(1) + "<");

        Peer.Result found = secondary(0).run("colo verify vm1");
        assertEquals(1, found.exit());
        assertEquals("%d 4096 %s\n".formatted(SPARE_OFFSET, primary), found.output());
        assertHas(found.errors(), "the copy on %s differs".formatted(primary));
        secondary(0).run("colo verify vm1 --repair").expectSuccess();
    }

    /// Waits until one of the hosts is the primary and exactly these are in sync, and sets [#primary].
    private void awaitInSync(List<MemberHost> expected) {
        await().atMost(TIMEOUT)
                .pollDelay(Duration.ZERO)
                .pollInterval(Duration.ofMillis(500))
                .untilAsserted(() -> {
                    Map<String, String> wanted = new HashMap<>();
                    members.forEach(host ->
                            wanted.put(host.address, expected.contains(host) ? "in-sync true" : "disconnected false"));
                    List<JsonNode> all =
                            expected.stream().map(MemberHost::status).toList();
                    List<JsonNode> primaries = all.stream()
                            .filter(status -> status.path("role").asString().equals("primary"))
                            .toList();
                    assertEquals(1, primaries.size(), all::toString);
                    assertEquals(
                            wanted,
                            primaries
                                    .getFirst()
                                    .path("members")
                                    .valueStream()
                                    .collect(Collectors.toMap(
                                            member -> member.path("name").asString(),
                                            member -> member.path("state").asString() + " "
                                                    + member.path("promotable").asString())),
                            all::toString);
                    primary = expected.get(all.indexOf(primaries.getFirst()));
                });
    }

    private void compareDisks(List<MemberHost> compared) throws IOException {
        for (MemberHost host : compared) {
            assertEquals(
                    -1,
                    Files.mismatch(primary.disk(), host.disk()),
                    "the first offset at which %s differs".formatted(host));
        }
    }

    private MemberHost secondary(int index) {
        return without(primary).get(index);
    }

    private List<MemberHost> without(MemberHost excluded) {
        return members.stream().filter(host -> !host.equals(excluded)).toList();
    }

    private static void assertHas(String text, String... parts) {
        for (String part : parts) {
            assertTrue(text.contains(part), () -> "'%s' is not in: %s".formatted(part, text));
        }
    }
}
