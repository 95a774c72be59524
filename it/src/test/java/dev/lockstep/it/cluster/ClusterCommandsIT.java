package dev.lockstep.it.cluster;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.extension.TestExecutionExceptionHandler;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Sets up three hosts and their etcd with `cluster init` and `cluster join`, and runs the commands against them.
@NeedsPeers
@Order(1)
class ClusterCommandsIT {
    private static final List<String> HOSTS = List.of("alpha", "bravo", "charlie");
    private static final Duration TIMEOUT = Duration.ofMinutes(2);
    private static final int ETCD_PORT = 12_379;

    @TempDir
    private Path directory;

    /// Other runs on this machine get other addresses.
    private final String network = Ports.freeNetwork();

    private final Map<String, Lockstep> services = new HashMap<>();
    private final Map<String, Process> etcds = new HashMap<>();

    @RegisterExtension
    final TestExecutionExceptionHandler attachLogs = (_, failure) -> {
        services.values().forEach(service -> failure.addSuppressed(new AssertionError(service.toString())));
        throw failure;
    };

    @AfterEach
    void stop() {
        services.values().forEach(Lockstep::close);
        etcds.values().forEach(etcd -> etcd.destroyForcibly().onExit().join());
    }

    @Test
    @Timeout(value = 10, unit = TimeUnit.MINUTES)
    void a_cluster_is_set_up_used_and_recovered() throws Exception {
        setUp();
        createVolumes();
        backUpFromEveryHost();
        changeVolumes();
        useSnapshots();
        checkMetrics();
        endSchedule();
        recoverFromTheLossOfEtcd();
        removeHost();
        replaceEtcdMember();
    }

    @Test
    @Timeout(value = 10, unit = TimeUnit.MINUTES)
    void a_reinstalled_host_gets_a_new_etcd_member_and_no_removal_breaks_the_majority() throws Exception {
        String invitation = joinCommand(setUp("alpha", initCommand()));
        start("alpha");
        joinOtherHosts(invitation);
        join("delta");
        awaitHosts(List.of("alpha", "bravo", "charlie", "delta"));
        assertRejected("has all its 3 members", setUp("delta", "add-etcd"));
        kill("charlie");
        awaitAttention("alpha", "charlie is offline");
        assertRejected("only while the others are running", run("alpha", "cluster remove bravo --force"));

        Files.move(directory.resolve("charlie"), directory.resolve("charlie.lost"));
        assertFalse(join("charlie").contains("exec etcd"), "the lost member must not start without its data");
        awaitAttention("alpha", "etcd on charlie does not respond");
        setUp("charlie", "add-etcd").expectSuccess();
        startEtcd("charlie");
        awaitHosts(List.of("alpha", "bravo", "charlie", "delta"));

        kill("bravo");
        await().atMost(TIMEOUT)
                .untilAsserted(() -> run("alpha", "cluster remove bravo").expectSuccess());
        assertRejected("one member", run("alpha", "cluster remove charlie"));
    }

    @Test
    void a_rejected_set_up_leaves_no_files() throws IOException {
        String etcd = "etcd://127.0.0.1:" + Ports.free();
        assertRejected("needs a majority", setUp("alpha", "init --etcd-hosts 127.0.0.1,127.0.0.2"));
        assertRejected("host name", setUp("alpha", "init --name ../a --etcd-hosts " + address("alpha")));
        assertRejected("etcd", setUp("alpha", "init --address %s --etcd %s".formatted(address("alpha"), etcd)));
        assertRejected("not in a cluster", setUp("alpha", "status"));
        assertEquals(List.of(), files("alpha"));
    }

    @Test
    void a_repeated_init_prints_the_saved_members_of_etcd_although_the_pool_has_no_replicas() throws IOException {
        setUp("alpha", initCommand()).expectSuccess();
        String members = "%s:%d,127.0.0.99:%d".formatted(address("alpha"), ETCD_PORT, ETCD_PORT);
        new DirectoryPool(directory.resolve("alpha/pool"), "alpha")
                .saveCatalog(Catalog.of(Map.of(
                        "head", "7 a",
                        "settings", "{\"id\":\"a\",\"replaceAfterSeconds\":600,\"rebuildsPerHost\":2}",
                        "etcd", "etcd://" + members)));
        String join = joinCommand(setUp("alpha", initCommand()));
        assertTrue(join.contains("127.0.0.99"), join);
    }

    @Test
    void a_shell_passes_the_printed_token_on_standard_input_and_other_users_cannot_read_the_pool() throws IOException {
        String join = joinCommand(setUp("alpha", initCommand()));
        String output = Peer.run("bash", "-c", "join() { echo \"$*\"; cat; }; " + join)
                .expectSuccess()
                .output();
        assertTrue(output.matches("\\S+ --key - --etcd-hosts \\S+\n\\d+\\.\\p{XDigit}{32}\\s*"), output);
        assertEquals(
                "rwxr-x---",
                PosixFilePermissions.toString(Files.getPosixFilePermissions(directory.resolve("alpha/pool"))));
    }

    @Test
    void a_host_does_not_join_with_another_etcd_than_the_clusters() throws Exception {
        String join = joinCommand(
                setUp("alpha", "init --name alpha --etcd-hosts %s:%d".formatted(address("alpha"), ETCD_PORT)));
        start("alpha");
        awaitHosts(List.of("alpha"));
        try (Etcd other = new Etcd(directory)) {
            String command = "%s --name bravo --address %s"
                    .formatted(
                            join.replaceFirst("--etcd-hosts \\S+", "--etcd etcd://127.0.0.1:" + other.port()),
                            address("bravo"));
            assertRejected("would found a second one", setUp("bravo", command));
        }
        assertEquals(List.of(), files("bravo"));
    }

    private String initCommand() {
        return "init --name alpha --etcd-hosts "
                + HOSTS.stream().map(host -> address(host) + ":" + ETCD_PORT).collect(Collectors.joining(","));
    }

    private void setUp() throws IOException {
        String init = initCommand();
        // A killed run may have left a key and an unfinished configuration.
        Files.createDirectories(directory.resolve("alpha"));
        Files.writeString(directory.resolve("alpha/cluster.psk"), "qemu:12");
        Files.writeString(directory.resolve("alpha/cluster.host.new"), "name =");
        String join = joinCommand(setUp("alpha", init));
        // A repeated run keeps the key, and so the first token.
        setUp("alpha", init).expectSuccess();
        start("alpha");

        assertTrue(join.matches("join \\S+ --key \\S+ --etcd-hosts \\S+"), "released scripts parse this: " + join);
        String wrongKey = join.replaceFirst("--key \\S+", "--key " + "0".repeat(64));
        assertRejected("rejected the key", setUp("bravo", wrongKey + " --name bravo --address " + address("bravo")));
        assertRejected("is named 'alpha'", setUp("bravo", join + " --name alpha --address " + address("bravo")));
        assertEquals(List.of(), files("bravo"));
        joinOtherHosts(join);
    }

    private void joinOtherHosts(String join) throws IOException {
        for (String host : List.of("bravo", "charlie")) {
            setUp(host, "%s --name %s --address %s".formatted(join, host, address(host)))
                    .expectSuccess();
            start(host);
        }
        awaitHosts(HOSTS);
    }

    private void createVolumes() throws IOException {
        Tool.runIn(directory, "img", "create", "-f", "qcow2", "base.qcow2", "4M")
                .expectSuccess();
        Tool.runIn(directory, "io", "-c", "write -P 7 1M 1M", "base.qcow2").expectSuccess();
        JsonNode created = json("bravo", "volume create vm1 8M --from base.qcow2 --replicas 2");
        assertEquals(8 << 20, created.path("sizeBytes").asInt());
        assertEquals(3, json("alpha", "volume create vm2 4M").path("replicas").asInt());
        HOSTS.forEach(host -> io(host, "read -P 7 1M 1M"));

        assertRejected("vm1", run("charlie", "volume create vm1 8M"));
        assertRejected("hosts", run("alpha", "volume create vm3 8M --replicas 4"));
        assertRejected("volume name", run("alpha", "volume create ../vm3 8M"));
        assertRejected("larger SIZE", run("alpha", "volume create vm3 1M --from base.qcow2"));
        assertEquals(List.of("vm1", "vm2"), volumeNames("charlie"));
    }

    private void backUpFromEveryHost() {
        for (String host : HOSTS) {
            String output = run(host, "backup run --volume vm1 --repo backups")
                    .expectSuccess()
                    .output();
            assertTrue(output.contains(host.equals("alpha") ? "full" : "incremental"), output);
        }
    }

    private void changeVolumes() throws IOException {
        assertEquals(
                16 << 20,
                json("alpha", "volume resize vm1 16M").path("sizeBytes").asInt());
        List<String> before = members(json("alpha", "volume status vm1 --wait"));
        List<String> after = members(json("alpha", "volume move vm1 " + before.getFirst()));
        assertEquals(
                HOSTS.stream().filter(host -> !host.equals(before.getFirst())).toList(), after);
        assertEquals(HOSTS, members(json("bravo", "volume set vm1 --replicas 3")));
        assertTrue(json("charlie", "volume verify vm1").path("equal").asBoolean());
        assertEquals(
                30 * 86_400,
                json("alpha", "cluster set --scrub-interval 30d --scrub-rate 100M")
                        .at("/scrub/intervalSeconds")
                        .asInt());
        assertRejected("at least 1M", run("alpha", "cluster set --scrub-rate 0"));
        assertEquals(
                1 << 30,
                json("alpha", "cluster set --rebuild-rate 1G")
                        .path("rebuildBytesPerSecond")
                        .asInt());
        String limited = run("bravo", "volume set vm1 --iops 5000 --bandwidth 1G")
                .expectSuccess()
                .output();
        assertTrue(limited.contains("Limits: 5000 IOPS, 1 GiB/s"), limited);

        String primary = json("alpha", "volume status vm1").path("primary").asString();
        assertEquals(
                0, json("alpha", "cluster drain " + primary).path("primaries").asInt());
        assertTrue(json("alpha", "volume status vm1").path("primary").isString());
        assertEquals(
                "active",
                json("alpha", "cluster resume " + primary).path("mode").asString());
        run("alpha", "volume status vm1 --wait").expectSuccess();
        run("alpha", "volume delete vm2").expectSuccess();
        assertEquals(List.of("vm1"), volumeNames("alpha"));

        String guide =
                Guide.read("cluster-operations").get("lockstep cluster events").strip();
        String events = run("charlie", guide.substring("lockstep ".length()))
                .expectSuccess()
                .output();
        assertTrue(events.contains("on alpha: cluster drain " + primary), events);
        assertTrue(events.contains("the primary moved from " + primary), events);
    }

    /// Runs the commands of `docs/snapshots.md` that need no guest.
    private void useSnapshots() throws IOException {
        String snapshot = "nbd+unix:///vm1@before?socket=" + directory.resolve("charlie/cluster.sock");
        assertTrue(runGuide("lockstep snapshot create vm1@before").matches("(?s).*vm1@before .* user .*"));
        io("alpha", "write -P 9 1M 4k");
        Tool.succeed("io", "-r", "-f", "raw", "-c", "read -P 7 1M 1M", snapshot);
        String exports = Tool.succeed("info", "--list", snapshot);
        assertTrue(exports.contains("vm1@before"), exports);
        runGuide("lockstep snapshot revert vm1@before");
        io("charlie", "read -P 7 1M 1M");
        assertRejected("would destroy vm1@before", run("bravo", "volume delete vm1"));
        assertRejected("--quiesce needs --guest", run("bravo", "snapshot create --quiesce vm1@x"));
        assertRejected("there is no guest", run("bravo", "snapshot create --guest vm1@x"));
        assertRejected("would keep no snapshot", run("bravo", "snapshot schedule set vm1 --every 1h"));
        assertRejected("no such volume", run("bravo", "snapshot schedule set vm0 --every 1h --keep-last 1"));
        assertTrue(runGuide("lockstep snapshot limit").contains("1 (limit: 50)"));
        run("bravo", "snapshot pin vm1@before").expectSuccess();
        assertRejected("is pinned", run("bravo", "snapshot delete vm1@before"));
        run("bravo", "snapshot unpin vm1@before").expectSuccess();
        runGuide("lockstep snapshot delete vm1@before");

        assertTrue(runGuide("lockstep snapshot schedule set").contains("volume vm1: every 1h; keep last 24, daily 7"));
        await().atMost(TIMEOUT)
                .until(() -> json("alpha", "snapshot schedule list")
                        .at("/0/runs/0/lastSuccess")
                        .isString());
    }

    private void endSchedule() throws IOException {
        runGuide("lockstep snapshot schedule remove");
        for (JsonNode snapshot : json("alpha", "snapshot list")) {
            assertEquals("schedule", snapshot.path("owner").asString());
            run("alpha", "snapshot delete vm1@" + snapshot.path("name").asString())
                    .expectSuccess();
        }
    }

    /// Runs the block of `docs/snapshots.md` that begins with a text, and returns the output of its last command.
    private String runGuide(String start) {
        return Guide.read("snapshots")
                .get(start)
                .lines()
                .map(line -> run("bravo", line.substring("lockstep ".length()))
                        .expectSuccess()
                        .output())
                .toList()
                .getLast();
    }

    private void checkMetrics() throws IOException {
        String metrics = Peer.run(
                        "curl", "-fsS", "--noproxy", "*", "http://%s:10903/metrics".formatted(address("alpha")))
                .expectSuccess()
                .output();
        for (String file : List.of("monitoring.md", "monitoring/alerts.yml")) {
            // Those of verifications need a backup schedule. ClusterBackupIT covers them.
            Pattern.compile("lockstep_cluster_(?!guest|schedule_verification)[a-z_]*[a-z]\\b")
                    .matcher(Files.readString(Lockstep.ROOT.resolve("docs").resolve(file)))
                    .results()
                    .forEach(name -> assertTrue(metrics.contains(name.group() + "{"), name.group() + " in " + metrics));
        }
    }

    private void recoverFromTheLossOfEtcd() throws IOException {
        etcds.values().forEach(etcd -> etcd.destroyForcibly().onExit().join());
        io("bravo", "write -P 8 4M 1M");
        for (String host : HOSTS) {
            try (Stream<Path> files = Files.list(directory.resolve(host + "/cluster.etcd"))) {
                Files.move(
                        files.filter(Files::isDirectory).findFirst().orElseThrow(), directory.resolve(host + ".lost"));
            }
            startEtcd(host);
        }
        await().atMost(TIMEOUT)
                .pollInterval(Duration.ofSeconds(1))
                .untilAsserted(() -> assertEquals(
                        1, json("alpha", "cluster recover").path("volumes").asInt()));
        awaitHosts(HOSTS);
        io("charlie", "read -P 8 4M 1M");
    }

    private void removeHost() throws IOException {
        assertRejected("--force", run("alpha", "cluster remove charlie"));
        json("alpha", "volume set vm1 --replicas 2");
        assertTrue(
                run("alpha", "cluster remove charlie").expectSuccess().output().contains("etcd has 2 members"));
        String status = run("alpha", "cluster status --wait").expectSuccess().output();
        assertTrue(status.contains("2 of 2 hosts online, 1 of 1 volumes healthy"), status);
        io("bravo", "read -P 7 1M 1M");
    }

    private void replaceEtcdMember() throws IOException {
        kill("charlie");
        join("delta");
        awaitAttention("delta", "etcd has 2 members");
        setUp("delta", "add-etcd").expectSuccess();
        awaitAttention("alpha", "etcd on delta does not respond");
        // A second run completes one that was interrupted.
        Files.delete(directory.resolve("delta/cluster.etcd/etcd.env"));
        setUp("delta", "add-etcd").expectSuccess();
        startEtcd("delta");
        awaitHosts(List.of("alpha", "bravo", "delta"));

        // A host whose file lists only the removed member finds the others in its pool.
        Objects.requireNonNull(services.remove("bravo")).close();
        Files.writeString(
                config("bravo"),
                Files.readString(config("bravo"))
                        .replaceFirst("etcd://.*", "etcd://%s:%d".formatted(address("charlie"), ETCD_PORT)));
        startService("bravo");
        killEtcd("alpha");
        awaitAttention("bravo", "etcd on alpha does not respond");
        // While etcd elects a leader, the drain is rejected for that reason.
        await().atMost(TIMEOUT)
                .until(() ->
                        run("bravo", "cluster drain delta").expectErrorLine().contains("bring back etcd on alpha"));
    }

    /// Joins a host with a new invitation, starts its service, and returns the output of `cluster join`.
    private String join(String host) throws IOException {
        String invitation = joinCommand(setUp("alpha", "invite"));
        String output = setUp(host, "%s --name %s --address %s".formatted(invitation, host, address(host)))
                .expectSuccess()
                .output();
        startService(host);
        return output;
    }

    private void awaitAttention(String host, String text) {
        await().atMost(TIMEOUT).pollInterval(Duration.ofMillis(500)).untilAsserted(() -> {
            String attention = json(host, "cluster status").path("attention").toString();
            assertTrue(attention.contains(text), attention);
        });
    }

    private void kill(String host) {
        Objects.requireNonNull(services.remove(host)).close();
        killEtcd(host);
    }

    private void killEtcd(String host) {
        Objects.requireNonNull(etcds.remove(host)).destroyForcibly().onExit().join();
    }

    private void start(String host) throws IOException {
        startEtcd(host);
        startService(host);
    }

    private void startService(String host) throws IOException {
        Files.writeString(config(host), "heartbeat-timeout = 20\n", StandardOpenOption.APPEND);
        services.put(
                host,
                Lockstep.start("cluster", "serve", "--config", config(host).toString()));
    }

    private void startEtcd(String host) {
        etcds.put(
                host,
                Peer.start(
                        directory.resolve(host + ".etcd.log"),
                        "sh",
                        "-c",
                        "set -a; . \"$0\"; exec etcd",
                        directory.resolve(host + "/cluster.etcd/etcd.env").toString()));
    }

    private void awaitHosts(List<String> hosts) {
        for (String host : hosts) {
            await().atMost(TIMEOUT).pollInterval(Duration.ofMillis(500)).untilAsserted(() -> {
                JsonNode status = json(host, "cluster status");
                assertEquals(hosts.size(), status.path("hosts").size(), status::toString);
                assertEquals(0, status.path("attention").size(), status::toString);
            });
        }
    }

    /// Runs a `cluster` command with the host's directory as the configuration directory.
    private Peer.Result setUp(String host, String command) {
        return Lockstep.run(
                Map.of("LOCKSTEP_CONFIG_DIR", directory.resolve(host).toString()),
                ("cluster " + command).split(" ", -1));
    }

    private static String joinCommand(Peer.Result init) {
        return init.expectSuccess().output().replaceFirst("(?s).*  lockstep cluster (join [^\n]*).*", "$1");
    }

    private Peer.Result run(String host, String command) {
        return Tool.runIn(directory, (command + " --config " + config(host)).split(" ", -1));
    }

    private JsonNode json(String host, String command) throws IOException {
        return Json.parse(run(host, command + " --json").expectSuccess().output());
    }

    private void io(String host, String command) {
        Tool.succeed(
                "io",
                "-f",
                "raw",
                "-c",
                command,
                "nbd+unix:///vm1?socket=" + directory.resolve(host + "/cluster.sock"));
    }

    private List<String> volumeNames(String host) throws IOException {
        return json(host, "volume list")
                .valueStream()
                .map(volume -> volume.path("name").asString())
                .toList();
    }

    private static List<String> members(JsonNode volume) {
        return volume.path("members").findValuesAsString("host").stream()
                .sorted()
                .toList();
    }

    private static void assertRejected(String cause, Peer.Result result) {
        String message = result.expectErrorLine();
        assertTrue(message.contains(cause), message);
    }

    private List<Path> files(String host) throws IOException {
        try (Stream<Path> files = Files.walk(directory)) {
            return files.filter(file -> directory.resolve(host).equals(file.getParent()))
                    .toList();
        }
    }

    private Path config(String host) {
        return directory.resolve(host + "/cluster.host");
    }

    private String address(String host) {
        return network + (host.charAt(0) - 'a' + 1);
    }
}
