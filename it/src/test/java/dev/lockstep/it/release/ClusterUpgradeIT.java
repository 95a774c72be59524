package dev.lockstep.it.release;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.History;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Writers;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.extension.TestExecutionExceptionHandler;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Upgrades a cluster of the previous release as the guide describes, under a guest that must see no failure.
@NeedsPeers
class ClusterUpgradeIT {
    private static final List<String> HOSTS = List.of("a", "b", "c");
    private static final Duration TIMEOUT = Duration.ofMinutes(2);
    private static final Path CURRENT = Lockstep.ROOT.resolve("lockstep");
    private static final int SIZE = 4 << 20;
    private static final int FORMAT = 4;

    @TempDir
    Path directory;

    private final Map<String, Lockstep> services = new TreeMap<>();
    private final History history = new History();
    private final Random random = new Random(Seeds.get());
    private final byte[] data = BlockDeviceContract.randomBytes(random, 8192);

    @RegisterExtension
    final TestExecutionExceptionHandler attachLogs = (_, failure) -> {
        services.values().forEach(service -> failure.addSuppressed(new AssertionError(service.toString())));
        throw failure;
    };

    @AfterEach
    void stop() {
        services.values().forEach(Lockstep::close);
    }

    @Test
    @Timeout(value = 15, unit = TimeUnit.MINUTES)
    void a_rolling_upgrade_fails_and_loses_no_write() throws Exception {
        Path released = Releases.launcher(Releases.PREVIOUS);
        try (Etcd etcd = new Etcd(directory)) {
            for (String host : HOSTS) {
                configure(host, etcd);
                start(released, host);
            }
            awaitHealthy();
            String id = execute("a", "volume-create", "{\"name\": \"vm1\", \"size\": %d}".formatted(SIZE))
                    .path("id")
                    .asString();
            Path image = createWithData("vm8");
            String rotten = "";

            for (String host : HOSTS) {
                // The guest's requests are forwarded by an old host, by a new one, and then by the one that restarts.
                try (Writers guest = new Writers(
                                export(host.equals("a") ? "b" : host.equals("b") ? "a" : "c", "vm1"),
                                random,
                                history,
                                SIZE)
                        .paced()) {
                    awaitWrites(guest);
                    drain(host);
                    if (host.equals("c")) {
                        rotten = damageSecondary(image);
                    }
                    restartDrained(CURRENT, host);
                    awaitWrites(guest);
                    guest.stop();
                    guest.flush();
                    assertEquals(List.of(), guest.failures());
                }
                for (String reader : HOSTS) {
                    verify(read(reader, "vm1"));
                }
                checkMixed(host);
                if (host.equals("a")) {
                    writeDuringDowngrade(released);
                }
            }
            // No missing checksum makes the cluster read the block.
            assertEquals(ByteBuffer.wrap(Arrays.copyOf(data, SIZE)), read(rotten, "vm8"));
            scrub("vm8");
            checkChecksums(rotten, image);
            for (String host : HOSTS) {
                verify(ByteBuffer.wrap(
                        Files.readAllBytes(directory.resolve("%s/vm1@%s/disk.raw".formatted(host, id)))));
            }
            assertEquals(
                    Integer.toString(FORMAT),
                    etcd.control("get --print-value-only lockstep/cluster/catalog/format")
                            .strip());
        }
    }

    @Test
    void a_volume_is_encrypted_only_without_hosts_of_the_previous_release() throws Exception {
        Path released = Releases.launcher(Releases.PREVIOUS);
        Path key = directory.resolve("vm1.key");
        String[] create = "volume create vm1 4M --key-file %s --config %s"
                .formatted(key, directory.resolve("a.host"))
                .split(" ", -1);
        try (Etcd etcd = new Etcd(directory)) {
            for (String host : HOSTS) {
                configure(host, etcd);
                start(host.equals("b") ? released : CURRENT, host);
            }
            awaitHealthy();
            String refusal = Lockstep.run(create).errors();
            assertTrue(refusal.contains("the release on b cannot serve encrypted volumes"), refusal);
            Path _ = createWithData("plain");

            restart(CURRENT, "b");
            Lockstep.run(create).expectSuccess();
            byte[] marker = "plain text marker ".repeat(1000).getBytes(US_ASCII);
            write("vm1", marker);
            assertEquals(ByteBuffer.wrap(Arrays.copyOf(marker, SIZE)), read("b", "vm1"));

            try (Lockstep upgraded = Objects.requireNonNull(services.remove("b"))) {
                assertEquals(0, upgraded.terminate(), upgraded::toString);
            }
            start(released, "b");
            await().atMost(TIMEOUT)
                    .until(() -> String.valueOf(services.get("b")).contains("has format 5"));
            assertThrows(
                    IOException.class,
                    () -> RemoteDevice.open(export("b", "vm1").withReconnectDelay(Duration.ZERO)));

            Files.writeString(directory.resolve("logs"), services + etcd.control("get --prefix lockstep/"));
            Path secrets = directory.resolve("secrets");
            String search =
                    "(echo plain text marker; awk 1 vm1.key cluster.volume-keys/*) >secrets; grep -rlFf secrets a b c logs";
            Peer.Result found = Peer.run("sh", "-c", "cd \"$0\"; " + search, directory.toString());
            assertEquals(3, Files.readAllLines(secrets).size());
            assertEquals(1, found.exit(), found::toString);
        }
    }

    /// Creates a volume that begins with [#data], and returns the path of its image within a pool.
    private Path createWithData(String volume) throws IOException {
        String id = execute("a", "volume-create", "{\"name\": \"%s\", \"size\": %d}".formatted(volume, SIZE))
                .path("id")
                .asString();
        write(volume, data);
        return Path.of("%s@%s/disk.raw".formatted(volume, id));
    }

    /// Damages `vm8` on an upgraded secondary, and returns that host.
    private String damageSecondary(Path image) throws IOException {
        boolean isPrimary = execute("c", "cluster-status", "{}")
                .path("volumes")
                .valueStream()
                .anyMatch(it -> it.path("name").asString().equals("vm8")
                        && it.path("primary").asString().equals("b"));
        String host = isPrimary ? "a" : "b";
        Rot.flip(directory.resolve(host).resolve(image), SIZE / 2);
        return host;
    }

    private void write(String volume, byte[] content) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(export("c", volume))) {
            disk.write(0, ByteBuffer.wrap(content), WriteFlag.DURABLE);
        }
    }

    /// Lets the earlier release change a replica that has checksums.
    private void writeDuringDowngrade(Path released) throws IOException {
        assertTrue(Files.exists(
                directory.resolve("a").resolve(createWithData("vm9")).resolveSibling("state.crc")));
        restart(released, "a");
        write("vm9", BlockDeviceContract.randomBytes(random, data.length));
        restart(CURRENT, "a");
    }

    /// Checks that every block gets a checksum, that the rot is repaired, and that nothing else counts as damage.
    private void checkChecksums(String rotten, Path image) throws IOException {
        awaitStatus(
                "a",
                it -> it.path("volumes")
                        .valueStream()
                        .allMatch(
                                volume -> volume.at("/integrity/uncheckedBytes").asLong(-1) == 0));
        assertArrayEquals(
                Arrays.copyOf(data, SIZE),
                Files.readAllBytes(directory.resolve(rotten).resolve(image)));
        for (JsonNode volume : execute("a", "cluster-status", "{}").path("volumes")) {
            JsonNode step =
                    execute("a", "volume-verify", "{\"name\": %s, \"offset\": 0}".formatted(volume.path("name")));
            assertTrue(step.path("differing").isEmpty(), step::toString);
        }
        awaitStatus(
                "a",
                it -> it.path("hosts")
                        .findValuesAsString("repairedBlocks")
                        .equals(HOSTS.stream()
                                .map(host -> host.equals(rotten) ? "1" : "0")
                                .toList()));
    }

    private void scrub(String volume) {
        for (long offset = 0; offset < SIZE; ) {
            String arguments = "{\"name\": \"%s\", \"offset\": %d, \"repair\": true}".formatted(volume, offset);
            offset = execute("a", "volume-verify", arguments)
                    .required("endBytes")
                    .asLong();
        }
    }

    private void restart(Path launcher, String host) {
        drain(host);
        restartDrained(launcher, host);
    }

    private void drain(String host) {
        JsonNode _ = execute("c", "cluster-drain", "{\"name\": \"%s\"}".formatted(host));
        awaitStatus(
                "c",
                it -> it.path("volumes")
                        .valueStream()
                        .allMatch(volume -> volume.path("primary").isString()
                                && !volume.path("primary").asString().equals(host)
                                && volume.path("inSync").asInt() == HOSTS.size()));
    }

    private void restartDrained(Path launcher, String host) {
        try (Lockstep old = Objects.requireNonNull(services.get(host))) {
            assertEquals(0, old.terminate(), old::toString);
        }
        start(launcher, host);
        JsonNode _ = execute("c", "cluster-resume", "{\"name\": \"%s\"}".formatted(host));
        awaitHealthy();
    }

    /// Runs commands that pass between the releases.
    private void checkMixed(String lastUpgraded) throws IOException {
        if (!lastUpgraded.equals("c")) {
            String coordinator = lastUpgraded.equals("a") ? "a" : "c";
            JsonNode created = execute(coordinator, "volume-create", "{\"name\": \"vm2\", \"size\": 4096}");
            assertEquals("healthy", created.path("health").asString(), created::toString);
            JsonNode _ = execute(coordinator, "volume-verify", "{\"name\": \"vm1\", \"offset\": 0}");
            JsonNode _ = execute(coordinator, "volume-delete", "{\"name\": \"vm2\"}");
            checkSnapshotAndClone(coordinator);
            checkClaim(coordinator, coordinator.equals("a") ? "c" : "a");
        }
    }

    /// Checks that a host of the other release respects a claim.
    private void checkClaim(String holder, String other) {
        JsonNode _ = execute(holder, "volume-claim", "{\"name\": \"vm8\"}");
        try (Monitor monitor = new Monitor("unix:" + directory.resolve(other + ".mon"))) {
            String refusal =
                    monitor.attempt("volume-claim", "{\"name\": \"vm8\"}").toString();
            assertTrue(refusal.contains("it is held by " + holder), refusal);
        }
        JsonNode _ = execute(other, "volume-release", "{\"name\": \"vm8\"}");
    }

    private void checkSnapshotAndClone(String coordinator) throws IOException {
        JsonNode _ = execute(coordinator, "snapshot-create", "{\"names\": [\"vm1@x\"]}");
        JsonNode _ = execute(coordinator, "volume-clone", "{\"name\": \"copy\", \"from\": \"vm1@x\"}");
        awaitStatus(
                coordinator,
                it -> it.path("volumes")
                        .valueStream()
                        .allMatch(volume -> volume.path("settled").asBoolean()));
        for (String host : HOSTS) {
            verify(read(host, "vm1@x"));
            verify(read(host, "copy"));
        }
        JsonNode _ = execute(coordinator, "volume-delete", "{\"name\": \"copy\"}");
        JsonNode _ = execute(coordinator, "snapshot-delete", "{\"name\": \"vm1@x\"}");
    }

    private void configure(String host, Etcd etcd) throws IOException {
        new DirectoryPool(directory.resolve(host), host).initialize();
        Path key = Files.writeString(directory.resolve("psk"), "qemu:" + "5".repeat(64));
        Files.setPosixFilePermissions(key, PosixFilePermissions.fromString("rw-------"));
        Files.writeString(directory.resolve(host + ".host"), """
            name = %1$s
            pool = %2$s
            export = unix:%2$s.sock
            control = unix:%2$s.mon
            listen = 127.0.0.1:%3$d
            monitor = 127.0.0.1:%4$d
            tls-psk = %5$s
            etcd = etcd://127.0.0.1:%6$d
            heartbeat-timeout = 8
            """.formatted(
                        host, directory.resolve(host), Ports.free(), Ports.free(), key, etcd.port()));
    }

    private void start(Path launcher, String host) {
        services.put(
                host,
                Lockstep.start(
                        launcher,
                        "cluster",
                        "serve",
                        "--config",
                        directory.resolve(host + ".host").toString()));
    }

    private JsonNode execute(String host, String command, String arguments) {
        try (Monitor monitor = new Monitor("unix:" + directory.resolve(host + ".mon"))) {
            return monitor.execute(command, arguments);
        }
    }

    private void awaitStatus(String host, Predicate<JsonNode> condition) {
        await().atMost(TIMEOUT).pollInterval(Duration.ofMillis(250)).untilAsserted(() -> {
            JsonNode status = execute(host, "cluster-status", "{}");
            assertTrue(condition.test(status), status::toString);
        });
    }

    private void awaitHealthy() {
        HOSTS.forEach(host -> awaitStatus(
                host,
                it -> it.path("hosts").size() == HOSTS.size()
                        && it.path("attention").isEmpty()));
    }

    private RemoteOptions export(String host, String volume) {
        return RemoteOptions.of(new NbdUri(new Address.Unix(directory.resolve(host + ".sock")), volume))
                .withReconnectDelay(TIMEOUT);
    }

    private void awaitWrites(Writers guest) {
        int writes = history.size() + 60;
        await().atMost(TIMEOUT)
                .until(() -> history.size() >= writes || !guest.failures().isEmpty());
        assertEquals(List.of(), guest.failures());
    }

    private ByteBuffer read(String host, String volume) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(export(host, volume))) {
            ByteBuffer content = ByteBuffer.allocate(SIZE);
            disk.read(0, content);
            return content.clear();
        }
    }

    private void verify(ByteBuffer disk) {
        List<String> findings = History.verify(disk, history, new History(), History.Cut.AT_THE_END);
        assertEquals(List.of(), findings.stream().limit(10).toList());
    }
}
