package dev.lockstep.repagent.agent;

import static java.nio.file.StandardCopyOption.REPLACE_EXISTING;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.control.Daemon;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.TestTls;
import dev.lockstep.repagent.hub.Hub;
import dev.lockstep.repagent.hub.HubOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Tests an agent as an object of the daemon, with its disks as nodes.
class DaemonTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    private Path directory;

    @Slow
    @Test
    void a_node_is_protected_while_its_agent_cannot_be_removed() throws Exception {
        try (RandomAccessFile disk =
                new RandomAccessFile(directory.resolve("a.raw").toFile(), "rw")) {
            disk.setLength(1 << 20);
        }
        QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
        try (Hub hub = startHub();
                monitor;
                Daemon _ = new Daemon(monitor, Agent::start);
                QmpClient client =
                        QmpClient.connect(monitor.listen(socket("qmp")), TIMEOUT, new QmpClient.Listener() {})) {
            String node = "{'driver': 'repagent', 'node-name': 'v1', 'agent': 'r', 'volume': 'V1', 'file':"
                    + " {'driver': 'file', 'filename': '%s'}}";
            assertTrue(refusal(client, "blockdev-add", node).contains("--object repagent,id=r"));
            run(
                    client,
                    "object-add",
                    "{'qom-type': 'repagent', 'id': 'r', 'name': 'vm1', 'hub': 'unix:%s'}"
                            .replace("%s", directory.resolve("hub").toString()));
            run(client, "blockdev-add", node);
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> status(client).get("state").asString().equals("protected"));
            assertEquals("V1", status(client).get("volumes").get(0).asString());
            run(client, "block_resize", "{'node-name': 'v1', 'size': 2097152}");
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> hub.execute("hub-status", Json.object())
                                    .at("/0/volumes/0/bytes")
                                    .asLong()
                            == 2 << 20);
            assertTrue(refusal(client, "block_resize", "{'node-name': 'v1', 'size': 512}")
                    .contains("can only grow"));
            failBackPastDeposedGuest(hub, client);
            assertTrue(refusal(client, "object-del", "{'id': 'r'}").contains("in use"));
            run(client, "blockdev-del", "{'node-name': 'v1'}");
            run(client, "object-del", "{'id': 'r'}");
            assertTrue(Files.exists(directory.resolve("a.raw.repagent")));
        }
    }

    @Slow
    @Test
    void an_encrypted_disk_is_sent_as_plain_text_only_with_consent() throws Exception {
        Files.createFile(directory.resolve("a.raw"));
        QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
        try (Hub _ = startHub();
                monitor;
                Daemon _ = new Daemon(monitor, Agent::start);
                QmpClient client =
                        QmpClient.connect(monitor.listen(socket("qmp")), TIMEOUT, new QmpClient.Listener() {})) {
            String luks = "'driver': 'luks', 'key-secret': 'key', 'file': {'driver': 'file', 'filename': '%s'}";
            run(client, "object-add", "{'qom-type': 'secret', 'id': 'key', 'data': 'password'}");
            run(
                    client,
                    "object-add",
                    "{'qom-type': 'repagent', 'id': 'r', 'name': 'vm1', 'hub': '%s'}".formatted(socket("hub")));
            run(
                    client,
                    "blockdev-create",
                    "{'job-id': 'j', 'options': {%s, 'size': 65536, 'iter-time': 1}}".formatted(luks));
            await().atMost(TIMEOUT)
                    .until(() -> run(client, "query-jobs", "{}")
                            .at("/0/status")
                            .asString()
                            .equals("concluded"));
            String node = "{'driver': 'repagent', 'node-name': 'v1', 'agent': 'r', 'volume': 'V1', 'file': {%s}"
                    .formatted(luks);
            assertTrue(refusal(client, "blockdev-add", node + "}").contains("decrypt=true"));
            run(client, "blockdev-add", node + ", 'decrypt': true}");
        }
    }

    private Hub startHub() throws IOException {
        HubOptions options = new HubOptions(
                directory.resolve("replicas"),
                Duration.ofHours(1),
                Long.MAX_VALUE,
                socket("hub"),
                socket("past"),
                socket("hub.mon"),
                TestTls.NONE,
                Protocol.DEFAULT_MAX_LAG);
        return Hub.start(options, new Hub.OwnUserOnly(false, false));
    }

    @Slow
    @Test
    void a_change_between_two_runs_of_the_daemon_reaches_the_hub() throws Exception {
        byte[] data = new byte[1 << 20];
        Arrays.fill(data, (byte) 1);
        Path image = Files.write(directory.resolve("a.raw"), data);
        try (Hub hub = startHub()) {
            assertArrayEquals(data, replicate(hub, "first"));
            data[500_000] = 2;
            Files.write(image, data);
            assertArrayEquals(data, replicate(hub, "second"));
        }
    }

    @Slow
    @ParameterizedTest
    @CsvSource({
        "snapshot, false, 1",
        "snapshot, true, 2",
        "mirror, false, 0",
        "mirror, true, 2",
        "reopened, true, 2",
        "backed, false, 1",
        "backed, true, 2"
    })
    void the_hub_receives_what_a_new_image_below_the_agent_shows(String switching, boolean isUsed, byte expected)
            throws Exception {
        byte[] data = new byte[1 << 20];
        Arrays.fill(data, (byte) 1);
        Files.write(directory.resolve("a.raw"), data);
        Arrays.fill(data, (byte) 2);
        Files.write(directory.resolve("a.raw.old"), data);
        Files.createFile(directory.resolve("a.raw.new"));
        Arrays.fill(data, expected);
        try (Hub hub = startHub()) {
            assertArrayEquals(data, replicate(hub, "switched", client -> {
                run(client, "blockdev-add", "{'driver': 'file', 'node-name': 'f', 'filename': '%s.new'}");
                run(
                        client,
                        "blockdev-create",
                        "{'job-id': 'j', 'options': {'driver': 'qcow2', 'file': 'f', 'size': 1048576}}");
                awaitJob(client, "concluded");
                run(client, "job-dismiss", "{'id': 'j'}");
                run(client, "blockdev-add", "{'driver': 'qcow2', 'node-name': 'new', 'file': 'f', 'backing': null}");
                if (isUsed) {
                    run(client, "blockdev-add", "{'driver': 'file', 'node-name': 'old', 'filename': '%s.old'}");
                    run(client, "blockdev-backup", "{'job-id': 'j', 'device': 'old', 'target': 'new', 'sync': 'full'}");
                    awaitJob(client, "");
                }
                if (switching.equals("snapshot")) {
                    run(client, "blockdev-snapshot", "{'node': 'v1', 'overlay': 'new'}");
                    assertTrue(isUsed || status(client).get("stale-bytes").asLong() == 0);
                    return;
                }
                if (switching.equals("backed")) {
                    run(client, "blockdev-del", "{'node-name': 'new'}");
                    run(client, "blockdev-add", "{'driver': 'qcow2', 'node-name': 'new', 'file': 'f', 'backing': 'a'}");
                }
                run(client, "blockdev-mirror", "{'job-id': 'j', 'device': 'v1', 'target': 'new', 'sync': 'none'}");
                awaitJob(client, "ready");
                if (switching.equals("reopened")) {
                    run(
                            client,
                            "blockdev-reopen",
                            "{'options': [{'driver': 'file', 'node-name': 'a', 'filename': '%s'}]}");
                }
                run(client, "job-complete", "{'id': 'j'}");
                awaitJob(client, "");
                assertTrue(expected != 1 || status(client).get("stale-bytes").asLong() == 0);
            }));
        }
    }

    @Slow
    @Test
    void a_change_between_the_removal_of_the_node_and_the_stop_reaches_the_hub() throws Exception {
        byte[] data = new byte[1 << 20];
        Arrays.fill(data, (byte) 1);
        Path image = Files.write(directory.resolve("a.raw"), data);
        data[500_000] = 2;
        try (Hub hub = startHub()) {
            try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                    Daemon _ = new Daemon(monitor, Agent::start);
                    QmpClient client = protect(monitor, "qmp")) {
                run(client, "blockdev-del", "{'node-name': 'v1'}");
                Files.write(image, data);
            }
            assertArrayEquals(data, replicate(hub, "second"));
        }
    }

    @Slow
    @ParameterizedTest
    @CsvSource({"false", "true"})
    void a_disk_whose_overlay_was_discarded_is_compared(boolean hasCrashed) throws Exception {
        byte[] data = new byte[16 << 20];
        Arrays.fill(data, (byte) 1);
        Files.write(directory.resolve("a.raw"), data);
        byte[] later = data.clone();
        // The agent's fingerprint does not cover this cluster.
        later[140_000] = 2;
        try (Hub hub = startHub()) {
            assertArrayEquals(later, replicate(hub, "first", client -> {
                run(client, "blockdev-snapshot-sync", "{'device': 'v1', 'snapshot-file': '%s.new'}");
                run(client, "nbd-server-start", "{'addr': {'type': 'unix', 'data': {'path': '%s.sock'}}}");
                run(client, "block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'v1', 'writable': true}");
                try (RemoteDevice guest = RemoteDevice.open(RemoteOptions.of(new NbdUri(socket("a.raw.sock"), "v1")))) {
                    guest.write(0, ByteBuffer.wrap(later), WriteFlag.NONE);
                }
            }));
            if (hasCrashed) {
                // A crash after the marks were cleared leaves no record of a stop.
                Files.delete(directory.resolve("a.raw.new.repagent.closed"));
            }
            assertArrayEquals(data, replicate(hub, "second"));
        }
    }

    @Slow
    @Test
    void the_token_follows_the_disk_through_each_switch() throws Exception {
        byte[] data = new byte[1 << 20];
        Arrays.fill(data, (byte) 1);
        Path image = Files.write(directory.resolve("a.raw"), data);
        try (Hub hub = startHub()) {
            replicate(hub, "first", client -> {
                run(client, "blockdev-snapshot-sync", "{'device': 'v1', 'snapshot-file': '%s.top'}");
                assertTrue(Files.isSameFile(Path.of(image + ".repagent"), Path.of(image + ".top.repagent")));
                run(client, "block-commit", "{'job-id': 'j', 'device': 'v1'}");
                completeJob(client);
                assertFalse(Files.exists(Path.of(image + ".top.repagent")));
                run(
                        client,
                        "drive-mirror",
                        "{'job-id': 'j', 'device': 'v1', 'target': '%s.new', 'sync': 'full', 'format': 'raw'}");
                completeJob(client);
                assertFalse(Files.exists(Path.of(image + ".repagent")));
            });
            for (String suffix : List.of("", ".repagent", ".repagent.closed")) {
                Files.move(Path.of(image + ".new" + suffix), Path.of(image + suffix), REPLACE_EXISTING);
            }
            assertArrayEquals(data, replicate(hub, "second"));
        }
    }

    private void completeJob(QmpClient client) throws Exception {
        awaitJob(client, "ready");
        run(client, "job-complete", "{'id': 'j'}");
        awaitJob(client, "");
    }

    private void awaitJob(QmpClient client, String status) {
        await().atMost(TIMEOUT)
                .until(() -> run(client, "query-jobs", "{}")
                        .at("/0/status")
                        .asString()
                        .equals(status));
    }

    private byte[] replicate(Hub hub, String point) throws Exception {
        return replicate(hub, point, _ -> {});
    }

    private interface Commands {
        void send(QmpClient client) throws Exception;
    }

    /// Runs a daemon and commands until the hub has a named point, and returns the data of that point.
    private byte[] replicate(Hub hub, String point, Commands commands) throws Exception {
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon _ = new Daemon(monitor, Agent::start);
                QmpClient client = protect(monitor, point)) {
            commands.send(client);
            await().atMost(TIMEOUT)
                    .until(() -> status(client).get("state").asString().equals("protected"));
            hub.execute("hub-mark", Json.object().put("machine", "vm1").put("name", point));
        }
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(new NbdUri(socket("past"), "vm1/V1@" + point)))) {
            return DiskModel.read(disk, 0, (int) disk.size());
        }
    }

    /// Connects to a daemon, and returns when its node `v1` is protected.
    private QmpClient protect(QmpServer monitor, String socket) throws Exception {
        QmpClient client = QmpClient.connect(monitor.listen(socket(socket)), TIMEOUT, new QmpClient.Listener() {});
        run(
                client,
                "object-add",
                "{'qom-type': 'repagent', 'id': 'r', 'name': 'vm1', 'hub': '%s'}".formatted(socket("hub")));
        run(
                client,
                "blockdev-add",
                "{'driver': 'repagent', 'node-name': 'v1', 'agent': 'r', 'volume': 'V1', 'file': {'driver': 'file', 'node-name': 'a', 'filename': '%s'}}");
        await().atMost(TIMEOUT)
                .until(() -> status(client).get("state").asString().equals("protected"));
        return client;
    }

    private void failBackPastDeposedGuest(Hub hub, QmpClient client) throws Exception {
        run(client, "nbd-server-start", "{'addr': {'type': 'unix', 'data': {'path': '%s.sock'}}}");
        run(client, "blockdev-add", "{'driver': 'raw', 'node-name': 'top', 'file': 'v1'}");
        run(client, "block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'top', 'writable': true}");
        RemoteOptions export = RemoteOptions.of(new NbdUri(socket("a.raw.sock"), "top"));
        ObjectNode machine = Json.object().put("machine", "vm1");
        await().atMost(TIMEOUT)
                .until(() -> status(client).get("state").asString().equals("protected"));
        try (RemoteDevice deposed = RemoteDevice.open(export)) {
            Path guests = directory.resolve("a.raw.repagent.guests");
            await().atMost(TIMEOUT)
                    .until(() -> Files.exists(guests)
                            && Files.readString(guests)
                                    .startsWith(ProcessHandle.current().pid() + " "));
            hub.execute("hub-recover", machine);
            assertThrows(IOException.class, () -> deposed.write(0, ByteBuffer.allocate(512), WriteFlag.NONE));
            hub.execute("hub-return", machine);
            await().atMost(TIMEOUT)
                    .until(() -> hub.execute("hub-status", machine).toString().contains("are in use"));
        }
        await().atMost(TIMEOUT)
                .until(() -> status(client).get("state").asString().equals("protected"));
        try (RemoteDevice guest = RemoteDevice.open(export)) {
            guest.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        }
        run(client, "nbd-server-stop", "{}");
        run(client, "blockdev-del", "{'node-name': 'top'}");
    }

    private Address socket(String name) {
        return new Address.Unix(directory.resolve(name));
    }

    private JsonNode status(QmpClient client) throws IOException, InterruptedException {
        return run(client, "qom-get", "{'path': 'r', 'property': 'status'}");
    }

    private JsonNode run(QmpClient client, String command, String arguments) throws IOException, InterruptedException {
        String json = arguments
                .replace('\'', '"')
                .replace("%s", directory.resolve("a.raw").toString());
        return client.execute(command, (ObjectNode) Json.parse(json), TIMEOUT);
    }

    private String refusal(QmpClient client, String command, String arguments) {
        return assertThrows(QmpException.class, () -> run(client, command, arguments))
                .description();
    }
}
