package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.block.Slow;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.InputStream;
import java.io.RandomAccessFile;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.FieldSource;

/// Starts each kind of server on files that a release wrote (`it/api/record-files`), and
/// checks the data and that the release's QMP names, status keys and metrics still exist.
///
/// Additions pass. Each test leaves the names that it saw in `target/interfaces-KIND.txt`, from
/// which a release's list is made. `-Dlockstep.launcher=FILE` tests another build.
@Slow
@Order(1)
class ReleaseCompatibilityIT {
    private static final Path RECORDS = Lockstep.ROOT.resolve("it/api");
    private static final Path LAUNCHER = Path.of(System.getProperty("lockstep.launcher", Lockstep.ROOT + "/lockstep"));
    private static final List<String> RELEASES = List.of("1e432fad", "6276c36c", "ab7866c3");

    /// The releases that have `colo node` with forwarding, checksums on the hub, and backups.
    static final List<String> RECENT = List.of("6276c36c", "ab7866c3");

    private static final int MIB = 1 << 20;
    private static final Duration LIMIT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final Deque<Lockstep> servers = new ArrayDeque<>();
    private final Set<String> seen = new TreeSet<>();

    @AfterEach
    void killServers() {
        servers.forEach(Lockstep::close);
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void a_stopped_pair_resumes_without_a_copy(String release) throws Exception {
        unpack(release, "stopped");
        changeUnnoticed("S.raw", 24 * MIB);
        int[] ports = {Ports.free(), Ports.free()};
        Lockstep _ = startSecondary("--metrics=" + ports[1]);
        Lockstep primary = startPrimary("--metrics=" + ports[0]);
        Pair.awaitState(socket("p.mon"), "running");
        assertEquals(0x11, read(primary.uri(), 0));
        assertEquals(1, readFile("S.raw", 24 * MIB));
        // Buffer use arrives with a heartbeat.
        await().atMost(LIMIT).until(() -> Pair.status(socket("p.mon")).hasNonNull("bufferUse"));
        observe("primary", "p.mon", "colo-status", ports[0]);
        observe("secondary", "s.mon", "colo-status", ports[1]);
        assertNoneMissing("primary", "secondary");
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void durable_buffers_restore_the_checkpoint_after_a_crash(String release) throws Exception {
        unpack(release, "crashed");
        Lockstep secondary = startSecondary();
        JsonNode _ = execute("s.mon", "colo-failover", "{}");
        assertEquals(0x11, read(secondary.uri(), 0));
        assertEquals(0x33, read(secondary.uri(), MIB));
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void the_write_intent_bitmap_limits_the_resync_after_a_crash(String release) throws Exception {
        unpack(release, "degraded");
        changeUnnoticed("S.raw", 10 * MIB);
        Lockstep _ = startSecondary();
        Lockstep _ = startPrimary("--auto-resync");
        Pair.awaitState(socket("p.mon"), "running");
        JsonNode _ = execute("p.mon", "colo-checkpoint-now", "{}");
        assertEquals(0x44, readFile("S.raw", 16 * MIB));
        assertEquals(1, readFile("S.raw", 10 * MIB));
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void the_hub_keeps_its_recovery_points_and_the_agent_sends_only_what_it_marked(String release) throws Exception {
        unpack(release, "hub");
        changeUnnoticed("V1.raw", 10 * MIB);
        int[] ports = {Ports.free(), Ports.free()};
        startHub("--metrics=" + ports[0]);
        Lockstep _ = start(
                "agent --name=vm1 --hub=unix:%1$s/hub --disk=V1:raw=%1$s/V1.raw --export=unix:%1$s/guest --monitor=unix:%1$s/agent.mon",
                "--metrics=" + ports[1]);
        String past = "nbd+unix:///vm1/V1%s?socket=" + directory.resolve("past");
        assertEquals(1, read(past.formatted("@point1"), 0));
        assertEquals(2, read(past.formatted("@point2"), 0));
        await().atMost(LIMIT)
                .until(() -> execute("agent.mon", "query-agent", "{}")
                                .path("state")
                                .asText()
                                .equals("protected")
                        && read(past.formatted(""), 16 * MIB) == 3);
        assertEquals(0, read(past.formatted(""), 10 * MIB));
        observe("hub", "hub.mon", "hub-status", ports[0]);
        observe("agent", "agent.mon", "query-agent", ports[1]);
        assertNoneMissing("hub", "agent");
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void a_bitmap_side_file_keeps_its_marks(String release) throws Exception {
        unpack(release, "bitmap");
        int port = Ports.free();
        String command = "daemon --chardev socket,path=%1$s/qmp,server=on,wait=off,id=c --monitor chardev=c"
                + " --blockdev driver=raw,node-name=disk,file.driver=file,file.filename=%1$s/disk.raw"
                + " --nbd-server addr.type=unix,addr.path=%1$s/nbd --export type=nbd,id=e,node-name=disk";
        Process daemon = Peer.start(
                directory.resolve("log"),
                Stream.concat(
                                Stream.of("env", "LOCKSTEP_NO_BUILD=1", LAUNCHER.toString()),
                                Stream.of(words(command + " --pidfile %1$s/pid --metrics=" + port)))
                        .toArray(String[]::new));
        try {
            await().atMost(LIMIT).until(() -> Files.exists(directory.resolve("pid")));
            checkDaemon(port);
        } finally {
            daemon.destroyForcibly().waitFor();
        }
    }

    @ParameterizedTest
    @FieldSource("RECENT")
    void nodes_that_choose_their_roles_resume_a_stopped_pair(String release) throws Exception {
        unpack(release, "stopped");
        int[] ports = {Ports.free(), Ports.free()};
        String node = "colo node --name=vm1 -f raw --mode=sync --heartbeat-timeout=30 --disk=%1$s/THIS.raw"
                + " --export=unix:%1$s/THIS.sock --listen=unix:%1$s/THIS.repl --monitor=unix:%1$s/THIS.mon"
                + " --peer=unix:%1$s/PEER.repl --peer-monitor=unix:%1$s/PEER.mon";
        Lockstep _ = start(node.replace("THIS", "P").replace("PEER", "S"), "--metrics=" + ports[0]);
        Lockstep secondary = start(node.replace("THIS", "S").replace("PEER", "P"), "--metrics=" + ports[1]);
        for (String monitor : List.of(socket("P.mon"), socket("S.mon"))) {
            Pair.awaitState(monitor, "running");
            await().atMost(LIMIT).until(() -> Pair.status(monitor).path("peer").hasNonNull("lastHeardMs"));
        }
        assertEquals(0x11, read(secondary.uri(), 0));
        observe("node-primary", "P.mon", "colo-status", ports[0]);
        observe("node-secondary", "S.mon", "colo-status", ports[1]);
        assertNoneMissing("node");
    }

    @ParameterizedTest
    @FieldSource("RECENT")
    void the_stored_checksums_of_a_hub_reveal_damage(String release) throws Exception {
        unpack(release, "hub");
        changeUnnoticed("replicas/vm1/V1.raw", 10 * MIB);
        startHub();
        Peer.Result result = Lockstep.run("hub", "verify", "--monitor", socket("hub.mon"));
        assertEquals(1, result.exit(), result::toString);
        assertTrue(result.toString().contains("V1.raw"), result::toString);
    }

    @ParameterizedTest
    @FieldSource("RECENT")
    void a_backup_repository_restores_and_takes_the_next_increment(String release) throws Exception {
        unpack(release, "backup");
        Lockstep _ = start("nbd -t -f raw -k %1$s/disk.sock --monitor unix:%1$s/disk.mon %1$s/disk.raw");
        String output = Lockstep.succeed(words("backup run --repo %1$s/backups --monitor unix:%1$s/disk.mon"));
        assertTrue(output.contains("incremental"), output);
        for (int id = 1; id <= 3; id++) {
            Lockstep.succeed(words("backup restore --repo %1$s/backups --force %1$s/restored.raw --at " + id));
            for (int write = 1; write <= 3; write++) {
                assertEquals(write <= id ? write : 0, readFile("restored.raw", (write - 1) * MIB));
            }
        }
        // The old and the new backups are one history, and the old images can be merged.
        assertTrue(Lockstep.succeed(words("backup prune --repo %1$s/backups --keep-last 1"))
                .contains("kept 1 of 3"));
        Lockstep.succeed(words("backup restore --repo %1$s/backups --force %1$s/restored.raw"));
        assertEquals(-1, Files.mismatch(directory.resolve("restored.raw"), directory.resolve("disk.raw")));
    }

    @ParameterizedTest
    @CsvSource({"compressed, ''", "encrypted, --key-file %1$s/backup.key"})
    void compressed_and_encrypted_backups_restore(String scenario, String key) throws Exception {
        unpack("ab7866c3", scenario);
        for (int id = 1; id <= 2; id++) {
            Tool.succeed(words("backup restore --repo %1$s/backups --force %1$s/restored.raw --at " + id + " " + key));
            assertEquals(1, readFile("restored.raw", 0));
            assertEquals(id == 2 ? 2 : 0, readFile("restored.raw", MIB));
        }
    }

    /// The catalog and the membership records have the addresses of the hosts, so those are fixed.
    @Test
    @NeedsPeers
    void a_cluster_starts_from_its_configuration_pools_and_keys_in_etcd() throws Exception {
        unpack("ab7866c3", "cluster");
        try (Etcd etcd = new Etcd(directory)) {
            startHost("alpha", etcd);
            // Only the pool has the catalog so far.
            JsonNode saved = execute("alpha/cluster.mon", "cluster-status", "{}");
            assertEquals(2, saved.path("volumes").size(), saved::toString);
            servers.pop().close();
            etcd.putAll(
                    Json.parse(Files.readString(directory.resolve("etcd.json"))).path("kvs"));
            List<String> hosts = List.of("alpha", "bravo", "charlie");
            for (String host : hosts) {
                startHost(host, etcd);
            }
            await().atMost(LIMIT.multipliedBy(2)).untilAsserted(() -> {
                JsonNode status = execute("alpha/cluster.mon", "cluster-status", "{}");
                assertEquals("[]", status.path("attention").toString());
                assertEquals(1800, status.path("replaceAfterSeconds").asInt());
                assertEquals("rack-bravo", status.at("/hosts/1/zone").asText());
                assertEquals(3, status.at("/volumes/0/inSync").asInt());
                assertEquals(2, status.at("/volumes/1/inSync").asInt());
            });
            for (String host : hosts) {
                String uri = "nbd+unix:///%s?socket=" + directory.resolve(host + "/cluster.sock");
                await().atMost(LIMIT).ignoreExceptions().untilAsserted(() -> {
                    assertEquals(1, read(uri.formatted("vm1"), 0));
                    assertEquals(2, read(uri.formatted("vm2"), 0));
                });
            }
            observe("cluster", "alpha/cluster.mon", "cluster-status", "127.250.52.1:10903");
            assertNoneMissing("cluster");
        }
    }

    private void startHost(String host, Etcd etcd) throws IOException {
        Path config = directory.resolve(host + "/cluster.host");
        Files.writeString(
                config,
                Files.readString(config)
                        .replaceAll("/.*/cluster/(?=" + host + "/)", directory + "/")
                        .replaceAll("etcd://.*", "etcd://127.0.0.1:" + etcd.port()));
        Lockstep _ = start("cluster serve --config " + config);
    }

    private void checkDaemon(int port) throws IOException {
        JsonNode bitmap = execute("qmp", "query-named-block-nodes", "{}")
                .findPath("dirty-bitmaps")
                .path(0);
        assertEquals("daily", bitmap.path("name").asText());
        assertEquals(64 << 10, bitmap.path("count").asInt());
        assertFalse(bitmap.path("inconsistent").asBoolean());
        JsonNode _ = execute("qmp", "drive-backup", """
{"device": "disk", "job-id": "b", "sync": "full", "speed": 1, "format": "raw", "target": "%s/copy"}""".formatted(directory));
        observe("daemon", "qmp", "query-named-block-nodes", port);
        assertNoneMissing("daemon");
    }

    /// Unpacks a scenario, and updates the identity of the disk in each state file to the unpacked copy.
    private void unpack(String release, String scenario) throws IOException {
        Peer.run(
                        "tar",
                        "-xf",
                        RECORDS.resolve(release + "-files.tar.gz").toString(),
                        "-C",
                        directory.toString(),
                        "--strip-components=1",
                        scenario)
                .expectSuccess();
        try (Stream<Path> files = Files.walk(directory)) {
            for (Path state : files.filter(it -> it.toString().matches(".*(\\.raw\\.lockstep|@\\w+/state)"))
                    .toList()) {
                Path image = state.resolveSibling(
                        state.getFileName().toString().replace(".lockstep", "").replace("state", "disk.raw"));
                BasicFileAttributes disk = Files.readAttributes(image, BasicFileAttributes.class);
                Files.writeString(
                        state,
                        Files.readString(state)
                                .replaceAll("(?m)^disk .*", "disk " + image)
                                .replaceAll("(?m)^file .*", "file " + disk.fileKey())
                                .replaceAll("(?m)^made .*", "made " + disk.creationTime()));
            }
        }
    }

    /// Writes a byte of value 1 that only a full comparison or copy would find.
    private void changeUnnoticed(String name, long offset) throws IOException {
        Path file = directory.resolve(name);
        FileTime modified = Files.getLastModifiedTime(file);
        try (RandomAccessFile disk = new RandomAccessFile(file.toFile(), "rw")) {
            disk.seek(offset);
            disk.write(1);
        }
        Files.setLastModifiedTime(file, modified);
    }

    private void startHub(String... more) {
        Lockstep _ = start(
                "hub serve --dir=%1$s/replicas --keep=36500d --listen=unix:%1$s/hub --export=unix:%1$s/past --monitor=unix:%1$s/hub.mon",
                more);
    }

    private Lockstep startSecondary(String... more) {
        return start(
                "colo secondary --name=vm1 --disk=%1$s/S.raw -f raw --buffers=%1$s/buffers --durable"
                        + " --listen=unix:%1$s/target --export=unix:%1$s/s.sock --monitor=unix:%1$s/s.mon",
                more);
    }

    private Lockstep startPrimary(String... more) {
        return start(
                "colo primary --name=vm1 --disk=%1$s/P.raw -f raw --secondary=nbd+unix:///vm1?socket=%1$s/target"
                        + " --secondary-monitor=unix:%1$s/s.mon --export=unix:%1$s/p.sock --monitor=unix:%1$s/p.mon",
                more);
    }

    private String[] words(String command) {
        return Stream.of(command.split(" "))
                .map(word -> word.formatted(directory))
                .toArray(String[]::new);
    }

    private Lockstep start(String command, String... more) {
        Lockstep server = Lockstep.start(LAUNCHER, words(command + " " + String.join(" ", more)));
        servers.push(server);
        return server;
    }

    private String socket(String name) {
        return "unix:" + directory.resolve(name);
    }

    private JsonNode execute(String monitor, String command, String arguments) {
        try (Monitor client = new Monitor(socket(monitor))) {
            return client.execute(command, arguments);
        }
    }

    private static int read(String uri, long offset) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)))) {
            ByteBuffer bytes = ByteBuffer.allocate(512);
            disk.read(offset, bytes);
            return bytes.get(0);
        }
    }

    private int readFile(String name, int offset) throws IOException {
        return Files.readAllBytes(directory.resolve(name))[offset];
    }

    private void observe(String kind, String monitor, String status, int metricsPort) throws IOException {
        observe(kind, monitor, status, "127.0.0.1:" + metricsPort);
    }

    /// Collects a server's commands, arguments, events, status keys and metric names with their labels.
    private void observe(String kind, String monitor, String status, String metrics) throws IOException {
        execute(monitor, "query-commands", "{}")
                .findValuesAsText("name")
                .forEach(name -> seen.add(kind + " command " + name));
        JsonNode schema = execute(monitor, "query-qmp-schema", "{}");
        Map<String, JsonNode> types = new HashMap<>();
        schema.forEach(type -> types.put(type.path("name").asText(), type));
        for (JsonNode entry : schema) {
            String name = entry.path("name").asText();
            if (entry.path("meta-type").asText().equals("event")) {
                seen.add(kind + " event " + name);
            } else if (entry.has("arg-type")
                    && (kind.equals("daemon") || name.matches("(colo|hub|cluster|volume|guest|x-host)-.*"))) {
                types.getOrDefault(entry.path("arg-type").asText(), entry)
                        .path("members")
                        .forEach(member -> seen.add("%s argument %s %s"
                                .formatted(kind, name, member.path("name").asText())));
            }
        }
        addKeys(kind + " key " + status + " ", execute(monitor, status, "{}"));
        try (InputStream page =
                URI.create("http://%s/metrics".formatted(metrics)).toURL().openStream()) {
            for (String line : new String(page.readAllBytes(), StandardCharsets.UTF_8).split("\n", -1)) {
                if (line.startsWith("lockstep_")) {
                    String name = kind + " metric " + line.replaceFirst("[{ ].*", "");
                    seen.add(name);
                    Pattern.compile("[{,](\\w+)=\"")
                            .matcher(line)
                            .results()
                            .forEach(label -> seen.add(name + " " + label.group(1)));
                }
            }
        }
    }

    private void addKeys(String prefix, JsonNode value) {
        if (value.isArray()) {
            value.forEach(element -> addKeys(prefix, element));
        }
        for (Map.Entry<String, JsonNode> member : value.properties()) {
            seen.add(prefix + member.getKey());
            addKeys(prefix + member.getKey() + ".", member.getValue());
        }
    }

    private void assertNoneMissing(String... kinds) throws IOException {
        Files.write(Path.of("target/interfaces-%s.txt".formatted(kinds[0])), seen);
        Set<String> released = new TreeSet<>();
        for (String release : RELEASES) {
            released.addAll(Files.readAllLines(RECORDS.resolve(release + "-interfaces.txt")));
        }
        released.removeIf(line -> Stream.of(kinds).noneMatch(line::startsWith));
        assertFalse(released.isEmpty());
        assertEquals(
                List.of(),
                released.stream().filter(line -> !seen.contains(line)).toList());
    }
}
