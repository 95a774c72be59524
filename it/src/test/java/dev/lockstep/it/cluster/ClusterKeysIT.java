package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.ProcessCluster.ETCD_PORT;
import static dev.lockstep.it.cluster.ProcessCluster.TIMEOUT;
import static dev.lockstep.it.cluster.ProcessCluster.joinCommand;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.colo.PairTls;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Guide;
import dev.lockstep.it.History;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.Writers;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Random;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.extension.TestExecutionExceptionHandler;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Rotates the key of a cluster of real processes, under a client that does not reconnect and must see no failure.
@NeedsPeers
@Timeout(value = 15, unit = TimeUnit.MINUTES)
class ClusterKeysIT {
    private static final List<String> HOSTS = List.of("alpha", "bravo", "charlie");
    private static final int SIZE = 4 << 20;
    private static final Pattern RESTART = Pattern.compile("restart etcd on (\\w+) now");

    @TempDir
    private Path directory;

    @SuppressWarnings("NullAway.Init")
    private ProcessCluster cluster;

    private final History history = new History();
    private final Random random = new Random(Seeds.get());

    @RegisterExtension
    final TestExecutionExceptionHandler attachLogs = (_, failure) -> {
        failure.addSuppressed(new AssertionError(cluster.toString()));
        throw failure;
    };

    @BeforeEach
    void create() {
        cluster = new ProcessCluster(directory);
    }

    @AfterEach
    void stop() {
        cluster.close();
    }

    @Test
    void an_interrupted_rotation_locks_a_removed_host_out_and_an_offline_one_returns() throws Exception {
        String invitation = setUp(etcdHosts());
        Peer.Result _ = cluster.add("delta", invitation);
        cluster.awaitHealthy("delta", 4);
        try (RemoteDevice _ = RemoteDevice.open(export("delta"))) {
            Peer.Result removal = cluster.run("alpha", "cluster remove delta").expectSuccess();
            assertContains(removal.errors(), "warning: clients on delta use vm1");
        }
        assertContains(
                cluster.run("bravo", "cluster status --wait").expectSuccess().output(), "still known to delta");

        try (Writers guest = writers("bravo")) {
            try (ClusterClient earlier = connect("alpha", "delta")) {
                String _ = rotate("alpha", "restart etcd on alpha");
                ClusterStatus halfway = earlier.status();
                assertContains(halfway.attention().toString(), "the old key still works");
                cluster.stop("charlie");
                assertContains(rotate("bravo", ""), "charlie was offline");
                assertThrows(IOException.class, earlier::status, "a connection of the old key stays open");
            }
            awaitWrites(guest);
            assertOldKeyRejected("delta", List.of("alpha", "bravo"));
            assertContains(
                    cluster.setUp("echo", invitation + " --name echo --address " + cluster.address("echo"))
                            .expectErrorLine(),
                    "rejected the token");
            String problems = cluster.status("alpha").path("problems").toString();
            assertContains(problems, "charlie was offline when the cluster's key was replaced");
            assertFalse(problems.contains("delta"), problems);
            assertContains(
                    cluster.run("alpha", "cluster events --kind key")
                            .expectSuccess()
                            .output(),
                    "replaced the cluster's key on alpha, bravo");

            List<String> replicas = replicas("charlie");
            returnHost("charlie");
            cluster.restartEtcd("charlie");
            finish(guest);
            assertEquals(replicas, replicas("charlie"));
        }
        assertEquals(1, cluster.run("delta", "cluster set --replace-after 1").exit());
    }

    @Test
    @SoakOnly
    void a_rotation_survives_the_death_of_its_service_in_each_phase() throws Exception {
        String _ = setUp(etcdHosts());
        try (Writers guest = writers("charlie")) {
            for (String step : List.of("restart etcd on bravo", "step 2 of 3", "step 3 of 3")) {
                saveCredentials();
                String _ = rotate("alpha", step);
                cluster.killService("alpha");
                cluster.start("alpha");
                JsonNode _ = cluster.awaitStatus("alpha", it -> it.path("fault").isNull());
                assertFalse(rotate("bravo", "").contains("offline"));
                assertOldKeyRejected("old", HOSTS);
                cluster.awaitHealthy("alpha", 3);
                awaitWrites(guest);
            }
            finish(guest);
        }
    }

    @Test
    @SoakOnly
    void with_an_existing_etcd_only_the_key_changes_and_hosts_join_with_the_new_one() throws Exception {
        try (Etcd etcd = new Etcd(directory)) {
            String _ = setUp("--etcd etcd://127.0.0.1:" + etcd.port());
            try (Writers guest = writers("bravo")) {
                cluster.stop("charlie");
                assertContains(rotate("alpha", ""), "Change etcd's password");
                returnHost("charlie");
                finish(guest);
            }
            String brief = joinCommand(cluster.setUp("bravo", "invite --valid-for 1"));
            await().atMost(TIMEOUT)
                    .until(() -> System.currentTimeMillis() / 1000
                            > Long.parseLong(brief.replaceFirst(".*--key -<<<(\\d+).*", "$1")));
            assertContains(
                    cluster.setUp("delta", brief + " --address " + cluster.address("delta"))
                            .expectErrorLine(),
                    "which expired at");
            Peer.Result _ = cluster.add("delta", joinCommand(cluster.setUp("bravo", "invite --key")));
            cluster.awaitHealthy("delta", 4);
            cluster.setUp("delta", brief).expectSuccess();
        }
    }

    private String etcdHosts() {
        return HOSTS.stream()
                .map(host -> cluster.address(host) + ":" + ETCD_PORT)
                .collect(Collectors.joining(",", "--etcd-hosts ", ""));
    }

    /// Forms the cluster, creates a volume, and returns the invitation.
    private String setUp(String etcd) throws IOException {
        String invitation = joinCommand(cluster.add("alpha", "init " + etcd));
        assertFalse(invitation.contains(key("alpha")), invitation);
        for (String host : HOSTS.subList(1, HOSTS.size())) {
            Peer.Result _ = cluster.add(host, invitation);
        }
        cluster.awaitHealthy("alpha", 3);
        cluster.run("alpha", "volume create vm1 " + SIZE).expectSuccess();
        cluster.run("alpha", "volume set vm1 --iops 100").expectSuccess();
        return invitation;
    }

    /// Runs the guide's command, restarts the members of etcd that it names, and returns its output.
    ///
    /// @param interruption the output at which the command is killed; empty to let it succeed
    private String rotate(String host, String interruption) throws IOException {
        Path log = directory.resolve("rotation.log");
        String command = Guide.read("cluster-operations")
                .get("lockstep cluster rotate-key")
                .substring("lockstep ".length());
        Process rotation =
                Lockstep.launch(log, (command + " --config " + cluster.file(host, "cluster.host")).split(" ", -1));
        AtomicInteger restarts = new AtomicInteger();
        try {
            await().atMost(TIMEOUT).pollInterval(20, TimeUnit.MILLISECONDS).untilAsserted(() -> {
                String output = Files.readString(log);
                if (!interruption.isEmpty() && output.contains(interruption)) {
                    return;
                }
                for (MatchResult request :
                        RESTART.matcher(output).results().skip(restarts.get()).toList()) {
                    cluster.restartEtcd(request.group(1));
                    restarts.incrementAndGet();
                }
                assertFalse(rotation.isAlive(), output);
            });
        } finally {
            rotation.destroyForcibly().onExit().join();
        }
        String output = Files.readString(log);
        assertEquals(interruption.isEmpty(), rotation.exitValue() == 0, output);
        assertContains(output, interruption);
        return output;
    }

    /// Starts a host that has missed the rotation, and follows the advice of its status.
    private void returnHost(String host) {
        cluster.start(host);
        JsonNode _ =
                cluster.awaitStatus(host, it -> it.path("fault").asString().contains("run `lockstep cluster invite`"));
        String output = cluster.setUp(host, joinCommand(cluster.setUp("alpha", "invite")))
                .expectSuccess()
                .output();
        assertContains(output, "Replaced the key of " + host);
    }

    /// Copies alpha's credentials to the directory of a host `old`.
    private void saveCredentials() {
        Peer.run(
                        "sh",
                        "-ec",
                        "rm -rf \"$1\"; mkdir -p \"$1/cluster.etcd\"; cd \"$0\"; cp --parents cluster.psk cluster.etcd/*.pem \"$1\"",
                        directory.resolve("alpha").toString(),
                        directory.resolve("old").toString())
                .expectSuccess();
    }

    /// Tries the credentials of `holder` on each port of some hosts, and for comparison the hosts' own.
    private void assertOldKeyRejected(String holder, List<String> hosts) throws Exception {
        for (String host : hosts) {
            assertNotEquals(key(holder), key(host));
            connect(host, host).close();
            assertContains(
                    assertThrows(IOException.class, () -> connect(host, holder)).toString(), "keys differ");
            listExports(host, host).expectSuccess();
            assertContains(listExports(host, holder).expectErrorLine(), "keys differ");
            for (int port : List.of(ETCD_PORT, ETCD_PORT + 1)) {
                queryEtcd(host, port, host).expectSuccess();
                assertNotEquals(0, queryEtcd(host, port, holder).exit());
            }
        }
    }

    private ClusterClient connect(String host, String holder) throws IOException, InterruptedException {
        return ClusterClient.connect(
                new Address.Tcp(cluster.address(host), 10_901),
                PairTls.preSharedKeys(cluster.file(holder, "cluster.psk"), "qemu"));
    }

    private Peer.Result listExports(String host, String holder) {
        return Tool.run(
                "info",
                "--list",
                "nbds://qemu@%s:10900/?tls-psk-file=%s"
                        .formatted(cluster.address(host), cluster.file(holder, "cluster.psk")));
    }

    /// Presents the certificate of `holder`, and trusts the member's own authority.
    private Peer.Result queryEtcd(String host, int port, String holder) {
        return Peer.run(
                "curl",
                "-fsS",
                "--http1.1",
                "--noproxy",
                "*",
                "--cacert",
                cluster.file(host, "cluster.etcd/ca-cert.pem").toString(),
                "--cert",
                cluster.file(holder, "cluster.etcd/client-cert.pem").toString(),
                "--key",
                cluster.file(holder, "cluster.etcd/client-key.pem").toString(),
                "https://%s:%d/version".formatted(cluster.address(host), port));
    }

    private String key(String host) throws IOException {
        return Files.readString(cluster.file(host, "cluster.psk")).strip().substring("qemu:".length());
    }

    /// Returns the host's images with their inodes, which a rebuild would change.
    private List<String> replicas(String host) throws IOException {
        try (Stream<Path> files = Files.walk(cluster.file(host, "pool"))) {
            Path image =
                    files.filter(file -> file.endsWith("disk.raw")).findFirst().orElseThrow();
            return List.of(
                    image.toString(), Files.getAttribute(image, "unix:ino").toString());
        }
    }

    private RemoteOptions export(String host) {
        return RemoteOptions.of(new NbdUri(new Address.Unix(cluster.file(host, "cluster.sock")), "vm1"));
    }

    private Writers writers(String host) {
        Writers guest = new Writers(export(host), random, history, SIZE).paced();
        awaitWrites(guest);
        return guest;
    }

    private void awaitWrites(Writers guest) {
        int writes = history.size() + 20;
        await().atMost(TIMEOUT)
                .until(() -> history.size() >= writes || !guest.failures().isEmpty());
        assertEquals(List.of(), guest.failures());
    }

    /// Waits until the cluster is healthy, and checks that each replica has all writes.
    private void finish(Writers guest) throws IOException {
        HOSTS.forEach(host -> cluster.awaitHealthy(host, 3));
        guest.stop();
        guest.flush();
        assertEquals(List.of(), guest.failures());
        for (String host : HOSTS) {
            ByteBuffer image =
                    ByteBuffer.wrap(Files.readAllBytes(Path.of(replicas(host).getFirst())));
            List<String> findings = History.verify(image, history, new History(), History.Cut.AT_THE_END);
            assertEquals(List.of(), findings.stream().limit(10).toList(), host);
        }
    }

    private static void assertContains(String text, String part) {
        assertTrue(text.contains(part), text);
    }
}
