package dev.lockstep.it.release;

import static dev.lockstep.it.release.ReleasedServers.read;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.catalog.HostVersion;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Releases;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.function.Predicate;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.extension.TestExecutionExceptionHandler;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.StringNode;

/// Starts a cluster on the configuration, the pools and the keys in etcd that a release wrote, which
/// `it/api/record-files` describes. Checks the data, and the [Interfaces] of `cluster serve`: its commands, their
/// arguments and replies, and what it writes to etcd.
///
/// The catalog and the membership records have the addresses of the hosts, so those are fixed.
@NeedsRoot
class ReleasedClusterIT {
    private static final List<String> HOSTS = List.of("alpha", "bravo", "charlie");
    private static final Duration LIMIT = Duration.ofMinutes(2);
    private static final int MIB = 1 << 20;

    @TempDir
    Path directory;

    private final Deque<Lockstep> servers = new ArrayDeque<>();
    private final Interfaces interfaces = new Interfaces();

    @RegisterExtension
    final TestExecutionExceptionHandler attachLogs = (_, failure) -> {
        servers.forEach(server -> failure.addSuppressed(new AssertionError(server.toString())));
        throw failure;
    };

    /// Each host gets its own `/run`, so that it finds neither this machine's libvirt nor its key helper. The recorded
    /// schedule's repository and the added drive are there.
    @BeforeEach
    void writeLauncher() throws IOException {
        Files.createDirectory(directory.resolve("backups"));
        Files.createDirectory(directory.resolve("ssd"));
        Path launcher = Files.writeString(directory.resolve("launcher"), """
            #!/bin/sh
            exec unshare --mount sh -c 'mount -t tmpfs none /run && mount --mkdir --bind "$0/backups" /run/backups &&
                mount --mkdir --bind "$0/ssd" /run/ssd && exec "$@"' '%s' '%s' "$@"
            """.formatted(directory, Releases.TESTED));
        Files.setPosixFilePermissions(launcher, PosixFilePermissions.fromString("rwx------"));
    }

    @AfterEach
    void killServers() {
        servers.forEach(Lockstep::close);
    }

    @Test
    void a_cluster_of_format_1_is_migrated_before_its_last_host_starts() throws Exception {
        Releases.unpack("ab7866c3", "cluster", directory);
        try (Etcd etcd = new Etcd(directory)) {
            restoreEtcd(etcd, 2);
            start("alpha", etcd);
            start("bravo", etcd);
            awaitStatus(it -> it.at("/hosts/0/leased").asBoolean()
                    && it.at("/hosts/1/leased").asBoolean());
            // A host that is in the catalog takes its lease and raises the format independently.
            await().atMost(LIMIT)
                    .untilAsserted(() -> assertEquals(
                            Integer.toString(HostVersion.OLDEST_FORMAT),
                            etcd.control("get --print-value-only lockstep/cluster/catalog/format")
                                    .strip()));
            start("charlie", etcd);
            awaitStatus(it -> it.path("attention").isEmpty());
            assertFirstVolumes();
        }
    }

    @Test
    void a_cluster_of_format_2_keeps_its_data_and_receives_checksums() throws Exception {
        Releases.unpack("8b517ea5", "cluster", directory);
        try (Etcd etcd = new Etcd(directory)) {
            restoreEtcd(etcd, 7);
            for (String host : HOSTS) {
                start(host, etcd);
            }
            awaitSettled();
            assertFirstVolumes();
            assertSnapshotsAndClone();
            assertSettings();
            awaitStatus(it -> it.path("volumes")
                    .valueStream()
                    .allMatch(volume -> volume.at("/integrity/uncheckedBytes").asLong(-1) == 0));
        }
    }

    /// @param volumes the number of volumes that alpha knew when it was stopped
    @ParameterizedTest
    @CsvSource({"754cf931, 3, 10", "e1af6ed4, 4, 12", "03526086, 4, 11"})
    void a_cluster_of_an_earlier_release_keeps_its_data(String release, int format, int volumes) throws Exception {
        Releases.unpack(release, "cluster", directory);
        if (format == 4) {
            new RecordedPools(directory, HOSTS).dropLoggedWrite();
        }
        new RecordedPools(directory, HOSTS).damageAllReplicas("vm7", 24 * MIB);
        try (Etcd etcd = new Etcd(directory)) {
            restoreEtcd(etcd, volumes);
            for (String host : HOSTS) {
                start(host, etcd);
            }
            assertDataOfFormat3();
            if (format == 4) {
                assertRedoLogAndDrive();
            }
        }
    }

    @Test
    void a_cluster_of_format_4_keeps_its_data_and_its_interfaces() throws Exception {
        Releases.unpack("a8e9fea5", "cluster", directory);
        new RecordedPools(directory, HOSTS).dropLoggedWrite();
        new RecordedPools(directory, HOSTS).damageAllReplicas("vm7", 24 * MIB);
        try (Etcd etcd = new Etcd(directory)) {
            restoreEtcd(etcd, 12);
            long restored = revision(etcd);
            Process watch = etcd.watch("lockstep/", restored + 1, directory.resolve("changes.json"));
            try {
                for (String host : HOSTS) {
                    start(host, etcd);
                }
                assertDataOfFormat3();
                assertRedoLogAndDrive();
                query();
                change();
                collectChanges(etcd);
            } finally {
                watch.destroyForcibly().waitFor();
            }
            interfaces.assertCompatible("cluster");
        }
    }

    private void assertDataOfFormat3() throws IOException {
        assertLostBlockAndChecksums();
        awaitSettled();
        assertClaim();
        assertIsoVolume();
        assertPinAndLimits();
        assertFirstVolumes();
        assertSnapshotsAndClone();
        assertSettings();
    }

    private void assertRedoLogAndDrive() throws IOException {
        assertEquals(2, read(uri("alpha", "vm90"), RecordedPools.LOGGED_OFFSET));
        assertEquals(1, read(uri("alpha", "vm90@ones"), RecordedPools.LOGGED_OFFSET));
        assertHolds("vm91", 2);
        JsonNode status = execute("volume-status", "{'name': 'vm91'}");
        interfaces.addReply("volume-status", status);
        assertTrue(status.toString().contains("/run/ssd"), status::toString);
    }

    /// Checks that a host serves the catalog in its pool while etcd is empty, and then fills etcd.
    private void restoreEtcd(Etcd etcd, int volumes) throws Exception {
        start("alpha", etcd);
        awaitStatus(it -> it.path("volumes").size() == volumes);
        servers.pop().close();
        etcd.putAll(Json.parse(Files.readString(directory.resolve("etcd.json"))).path("kvs"));
    }

    private void assertRejected(String command, String arguments, String cause) {
        try (Monitor monitor = new Monitor(monitor())) {
            String error = monitor.executeFailing(command, arguments.replace('\'', '"'))
                    .toString();
            assertTrue(error.contains(cause), error);
        }
    }

    private void assertFirstVolumes() {
        JsonNode status = execute("cluster-status", "{}");
        assertEquals(1800, status.path("replaceAfterSeconds").asInt());
        assertEquals("rack-bravo", status.at("/hosts/1/zone").asString());
        assertEquals(3, status.at("/volumes/0/inSync").asInt());
        assertEquals(2, status.at("/volumes/1/inSync").asInt());
        assertHolds("vm1", 1);
        assertHolds("vm2", 2);
    }

    private void assertSnapshotsAndClone() {
        assertHolds("vm1@s3", 1, 3);
        assertHolds("vm1@s4", 1, 4);
        assertHolds("vm1", 1, 5);
        assertHolds("vm3@base", 6, 0);
        assertHolds("vm4", 6, 7);
        assertHolds("web-vda@installed", 0);
        JsonNode _ = execute("snapshot-revert", "{'name': 'vm1@s3'}");
        assertHolds("vm1", 1, 3);
    }

    /// Checks the recorded loss before any read can find it, and then the new damage. Rewrites both blocks.
    private void assertLostBlockAndChecksums() throws IOException {
        await().atMost(LIMIT).untilAsserted(() -> {
            JsonNode status = execute("volume-status", "{'name': 'vm7'}");
            assertEquals(3, status.path("inSync").asInt(), status::toString);
            assertEquals(MIB, status.at("/integrity/lost/0/offset").asInt(), status::toString);
            interfaces.addReply("volume-status", status);
        });
        assertHolds("vm7", 7);
        String uri = uri("alpha", "vm7");
        for (int offset : List.of(MIB, 24 * MIB)) {
            assertThrows(IOException.class, () -> read(uri, offset), "offset " + offset);
            assertEquals(7, read(uri, offset + 4096L));
            write(uri, offset);
            assertEquals(0, read(uri, offset));
        }
    }

    private void assertClaim() throws IOException {
        JsonNode status = execute("volume-status", "{'name': 'vm8'}");
        interfaces.addReply("volume-status", status);
        assertEquals("charlie", status.path("holder").asString());
        assertRejected("volume-claim", "{'name': 'vm8'}", "it is held by charlie");
        write(uri("charlie", "vm8/reserved"), 4096);
        assertThrows(IOException.class, () -> write(uri("alpha", "vm8"), 0));
        assertEquals(8, read(uri("charlie", "vm8/reserved"), 0));
    }

    private void assertIsoVolume() throws IOException {
        JsonNode status = execute("volume-status", "{'name': 'vm9'}");
        interfaces.addReply("volume-status", status);
        assertHolds("vm9", 9);
        assertThrows(IOException.class, () -> write(uri("alpha", "vm9"), 0));
        try (RemoteDevice image = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri("alpha", "vm9"))))) {
            assertEquals(status.path("sha256").asString(), MediaVolumes.digest(image));
        }
        assertRejected("volume-delete", "{'name': 'vm9'}", "web");
    }

    private void assertPinAndLimits() {
        assertRejected("snapshot-delete", "{'name': 'vm1@s3'}", "unpin");
        assertEquals(
                50,
                execute("snapshot-limit", "{'name': 'vm1'}").at("/limits/count").asInt());
        JsonNode guest = execute("cluster-status", "{}").at("/guests/0");
        assertEquals("[\"alpha\",\"bravo\"]", guest.at("/policy/hosts").toString(), guest::toString);
    }

    private void assertSettings() {
        JsonNode status = execute("cluster-status", "{}");
        assertEquals(64 * MIB, status.path("rebuildBytesPerSecond").asInt());
        assertEquals(5000, status.at("/volumes/1/limits/iops").asInt());
        assertTrue(status.path("problems").toString().contains("rebalancing is switched off"), status::toString);
        assertEquals(2, status.path("schedules").size());
        JsonNode guest = status.at("/guests/0");
        assertEquals(
                "stopped 45 2 7 [\"web-nvram\",\"web-tpm\",\"web-vda\"]",
                "%s %s %s %s %s"
                        .formatted(
                                guest.path("state").asString(),
                                guest.path("restartAfterSeconds"),
                                guest.at("/policy/startOrder"),
                                guest.at("/policy/startDelaySeconds"),
                                guest.path("volumes")));
        assertTrue(execute("cluster-events", "{'kind': 'key'}").toString().contains("replaced the"));
        // The run needs the destination and its key from the pool.
        run("backup schedule run vm2");
        String backups = Tool.succeed("backup", "list", "--repo", directory + "/backups/volumes/vm2");
        assertTrue(backups.contains("incremental"), backups);
    }

    /// Collects the replies to the queries of operators and of other hosts.
    private void query() throws IOException {
        awaitSettled();
        await().atMost(LIMIT).untilAsserted(this::observeStatus);
        String id = execute("volume-status", "{'name': 'vm1'}").path("id").asString();
        String identity = "{'name': 'vm1', 'id': '%s'}".formatted(id);
        for (String command : List.of(
                "cluster-events",
                "snapshot-list",
                "x-host-catalog",
                "x-host-events",
                "x-host-guest-uptimes",
                "x-host-key-sessions",
                "x-host-key-state",
                "x-host-pool-usage",
                "x-host-report",
                "x-host-stop-state")) {
            collect(command, "{}");
        }
        collect("guest-describe", "{'name': 'web'}");
        collect("guest-delete-list", "{'name': 'web'}");
        collect("query-volume-usage", "{'name': 'vm1'}");
        collect("schedule-list", "{'kind': 'backup'}");
        collect("volume-copies", "{'name': 'vm1'}");
        collect("volume-status", "{'name': 'vm1'}");
        // Only a complete pass stores the scrub record.
        for (long offset = 0; offset < 8 * MIB; ) {
            JsonNode step = execute("volume-verify", "{'name': 'vm1', 'offset': %d}".formatted(offset));
            interfaces.addReply("volume-verify", step);
            offset = step.required("endBytes").asLong();
        }
        collect("x-host-await-serving", "{'name': 'vm1', 'id': '%s', 'size': %d}".formatted(id, 8 * MIB));
        collect("x-host-lineage", identity);
        collect("x-host-usage", identity);
    }

    /// Collects the replies that may be incomplete at first. The note on the guest and the first I/O rates come from
    /// background tasks, and a status omits etcd's members if they take more than 2 s to respond.
    private void observeStatus() throws IOException {
        interfaces.observe("cluster", monitor(), "cluster-status", "127.250.57.1:10903");
        collect("cluster-status", "{}");
        collect("query-io-history", "{}");
        interfaces.assertSeen(
                "cluster key ", "cluster metric ", "cluster reply cluster-status ", "cluster reply query-io-history ");
    }

    /// Makes the hosts write each kind of key.
    private void change() throws IOException {
        collect("cluster-set", "{'replace-after': 900, 'scrub-rate': %1$d, 'rebuild-rate': %1$d}".formatted(32 * MIB));
        run("cluster set --rebalance on");
        run("cluster set --rebalance off");
        collect("volume-create", "{'name': 'vm5', 'size': %d, 'replicas': 2}".formatted(MIB));
        collect("volume-set", "{'name': 'vm5', 'iops': 1000}");
        collect("volume-resize", "{'name': 'vm5', 'size': %d}".formatted(2 * MIB));
        collect("snapshot-create", "{'names': ['vm5@x']}");
        collect("volume-clone", "{'name': 'vm6', 'from': 'vm5@x'}");
        run("snapshot schedule set vm5 --every 1d --keep-last 2");
        collect("snapshot-delete", "{'name': 'vm1@s4'}");
        collect("volume-delete", "{'name': 'vm4'}");
        collect("snapshot-limit", "{'name': 'vm5', 'count': 9, 'space': %d}".formatted(64 * MIB));
        collect("snapshot-pin", "{'name': 'vm5@x'}");
        collect("volume-release", "{'name': 'vm8'}");
        collect("volume-claim", "{'name': 'vm8'}");
        collect("x-host-claim-begin", "{'name': 'vm8'}");
        changeGuests();
        collect("cluster-drain", "{'name': 'bravo', 'force': true}");
        collect("cluster-resume", "{'name': 'bravo'}");
        awaitSettled();
        run("cluster rotate-key");
        collect("cluster-shutdown", "{'force': true}");
        collect("cluster-cancel-shutdown", "{}");
    }

    /// The recorded guest names the socket of the recording, so a new one is reverted and cloned.
    private void changeGuests() throws IOException {
        for (String volume : List.of("vda", "nvram", "tpm")) {
            collect("volume-create", "{'name': 'web2-%s', 'size': %d, 'replicas': 2}".formatted(volume, MIB));
        }
        String xml = Files.readString(Releases.RECORDS.resolve("guest.xml"))
                .replace("SOCKET", directory + "/alpha/cluster.sock")
                .replace("NAME", "web2")
                .replace("<uuid>6", "<uuid>7")
                .replace('\'', '"');
        collect("guest-create", "{'name': 'web2', 'start': false, 'xml': %s}".formatted(new StringNode(xml)));
        collect("guest-set", "{'name': 'web2', 'start-order': 3, 'apart-from': ['web']}");
        collect("snapshot-create", "{'names': ['web2@x'], 'guest': true}");
        collect("snapshot-revert", "{'name': 'web2@x', 'guest': true}");
        collect("guest-clone", "{'name': 'web3', 'from': 'web2@x'}");
    }

    private void collectChanges(Etcd etcd) throws IOException {
        etcd.control("put lockstep/end-of-test 1");
        long last = revision(etcd);
        Path changes = directory.resolve("changes.json");
        await().atMost(LIMIT)
                .ignoreExceptions()
                .until(() -> Json.parse(Files.readAllLines(changes).getLast())
                                .at("/Header/revision")
                                .asLong()
                        >= last);
        String text = Files.readString(changes);
        for (String line : text.substring(0, text.lastIndexOf('\n')).split("\n", -1)) {
            for (JsonNode change : Json.parse(line).findValues("kv")) {
                String key = new String(change.path("key").binaryValue(), UTF_8);
                String value =
                        change.has("value") ? new String(change.path("value").binaryValue(), UTF_8) : "";
                if (!value.isEmpty() && !key.endsWith("end-of-test")) {
                    interfaces.addStored(key, value.startsWith("{") ? Json.parse(value) : Json.object());
                }
            }
        }
    }

    private static long revision(Etcd etcd) throws IOException {
        return Json.parse(etcd.control("get none -w json"))
                .at("/header/revision")
                .asLong();
    }

    /// Checks on every host the first byte of each MiB of an export.
    private void assertHolds(String export, int... patterns) {
        for (String host : HOSTS) {
            String uri = uri(host, export);
            await().atMost(LIMIT).ignoreExceptions().untilAsserted(() -> {
                for (int i = 0; i < patterns.length; i++) {
                    assertEquals(patterns[i], read(uri, (long) i * MIB), uri);
                }
            });
        }
    }

    private String uri(String host, String export) {
        return "nbd+unix:///%s?socket=%s".formatted(export, directory.resolve(host + "/cluster.sock"));
    }

    /// Writes one block of zeroes.
    private static void write(String uri, long offset) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)))) {
            disk.write(offset, ByteBuffer.allocate(4096), WriteFlag.DURABLE);
        }
    }

    private void awaitSettled() {
        awaitStatus(it -> it.path("hosts")
                        .valueStream()
                        .allMatch(host -> host.path("leased").asBoolean())
                && it.path("volumes")
                        .valueStream()
                        .allMatch(volume -> volume.path("settled").asBoolean()
                                && volume.path("health").asString().equals("healthy")));
    }

    private void awaitStatus(Predicate<JsonNode> condition) {
        await().atMost(LIMIT).pollInterval(Duration.ofMillis(250)).untilAsserted(() -> {
            JsonNode status = execute("cluster-status", "{}");
            assertTrue(condition.test(status), status::toString);
        });
    }

    private void start(String host, Etcd etcd) throws IOException {
        Path config = directory.resolve(host + "/cluster.host");
        Files.writeString(
                config,
                Files.readString(config)
                        .replaceAll("/.*/cluster/(?=" + host + "/)", directory + "/")
                        .replaceAll("etcd://.*", "etcd://127.0.0.1:" + etcd.port()));
        servers.push(Lockstep.start(directory.resolve("launcher"), "cluster", "serve", "--config", config.toString()));
    }

    private String monitor() {
        return "unix:" + directory.resolve("alpha/cluster.mon");
    }

    private void run(String command) {
        Tool.succeed((command + " --config " + directory.resolve("alpha/cluster.host")).split(" ", -1));
    }

    private void collect(String command, String arguments) {
        interfaces.addReply(command, execute(command, arguments));
    }

    /// Runs a command on `alpha`. The arguments are JSON with single quotes.
    private JsonNode execute(String command, String arguments) {
        try (Monitor monitor = new Monitor(monitor())) {
            return monitor.execute(command, arguments.replace('\'', '"'));
        }
    }
}
