package dev.lockstep.it.release;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import dev.lockstep.it.Tool;
import dev.lockstep.it.backup.S3Server;
import dev.lockstep.it.pair.Pair;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.FieldSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Starts each kind of server on files that a release wrote, and checks the data and the server's [Interfaces].
/// [ReleasedClusterIT] does so for a cluster, and [ReleasedStateIT] opens further kinds of stored state.
@Slow
class ReleaseCompatibilityIT extends ReleasedServers {
    static final List<String> RELEASES = Releases.RECORDED;

    /// The releases that have `colo node` with forwarding, checksums on the hub, and backups.
    static final List<String> RECENT = RELEASES.subList(1, RELEASES.size());

    /// The releases that store a quorum's state, the COLO driver's stage, and a pair's checksums.
    static final List<String> SINCE_BETA6 = RELEASES.subList(RELEASES.indexOf("e1af6ed4"), RELEASES.size());

    private final Interfaces interfaces = new Interfaces();

    @ParameterizedTest
    @FieldSource("RELEASES")
    void a_stopped_pair_resumes_without_a_copy(String release) throws Exception {
        unpack(release, "stopped");
        changeUnnoticed("S.raw", 24 * MIB);
        int[] ports = {Ports.free(), Ports.free()};
        Lockstep _ = startSecondary("--mode=colo", "--metrics=" + ports[1]);
        Lockstep primary = startPrimary("--metrics=" + ports[0]);
        Pair.awaitState(socket("p.mon"), "running");
        assertEquals(0x11, read(primary.uri(), 0));
        assertEquals(1, readFile("S.raw", 24 * MIB));
        // Buffer use arrives with a heartbeat.
        await().atMost(LIMIT).until(() -> Pair.status(socket("p.mon")).hasNonNull("bufferUse"));
        observe("primary", "p.mon", "colo-status", ports[0]);
        observe("secondary", "s.mon", "colo-status", ports[1]);
        interfaces.assertCompatible("primary", "secondary");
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
        Lockstep _ = startSecondary("--mode=colo");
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
        Releases.eraseImageIdentity(directory.resolve("V1.raw.repagent"));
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
                .untilAsserted(() -> assertTrue(execute("agent.mon", "query-agent", "{}")
                                .path("state")
                                .asString()
                                .equals("protected")
                        && read(past.formatted(""), 16 * MIB) == 3));
        assertEquals(0, read(past.formatted(""), 10 * MIB));
        observe("hub", "hub.mon", "hub-status", ports[0]);
        observe("agent", "agent.mon", "query-agent", ports[1]);
        interfaces.assertCompatible("hub", "agent");
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void a_bitmap_side_file_keeps_its_marks(String release) throws Exception {
        unpack(release, "bitmap");
        int port = Ports.free();
        startDaemon("--blockdev driver=raw,node-name=disk,file.driver=file,file.filename=%1$s/disk.raw"
                + " --export type=nbd,id=e,node-name=disk --metrics=" + port);
        checkDaemon(port);
    }

    @ParameterizedTest
    @FieldSource("SINCE_BETA6")
    void a_quorum_remembers_the_write_that_a_child_has_missed(String release) throws Exception {
        unpack(release, "quorum");
        String children = ":%1$s/a.raw:%1$s/b.raw:%1$s/c.raw";
        int port = Ports.free();
        Lockstep server = start("nbd -t -e 0 -f raw -k %1$s/nbd --monitor unix:%1$s/qmp --metrics=" + port
                + " quorum:2/3,read-pattern=fifo" + children);
        assertEquals(1, read(server.uri(), 0));
        assertEquals(2, read(server.uri(), MIB));
        awaitResyncOfFirstChild();
        assertEquals(2, readFile("a.raw", MIB));
        observe("quorum", "qmp", "query-quorum", port);
        interfaces.assertCompatible("quorum");
    }

    @ParameterizedTest
    @FieldSource("SINCE_BETA6")
    void a_degraded_quorum_gets_checksums_from_its_two_children(String release) throws Exception {
        unpack(release, "quorum");
        Path away = Files.createDirectory(directory.resolve("away"));
        moveFirstChild(directory, away);
        Lockstep server = start(
                "nbd -t -e 0 -f raw -k %1$s/nbd --monitor unix:%1$s/qmp quorum:2/3:%1$s/a.raw:%1$s/b.raw:%1$s/c.raw");
        awaitChecksums();

        // Only the checksum can decide between two children.
        changeUnnoticed("b.raw", MIB);
        assertEquals(2, read(server.uri(), MIB));
        moveFirstChild(away, directory);
        awaitChildrenInSync();
        assertEquals(2, readFile("a.raw", MIB));
        assertEquals(2, readFile("b.raw", MIB));
    }

    private static void moveFirstChild(Path from, Path to) throws IOException {
        for (String name : List.of("a.raw.quorum", "a.raw")) {
            Files.move(from.resolve(name), to.resolve(name));
        }
    }

    @ParameterizedTest
    @FieldSource("SINCE_BETA6")
    void a_secondary_of_the_colo_driver_fails_over_to_its_stored_checkpoint(String release) throws Exception {
        unpack(release, "colo");
        int port = Ports.free();
        startDaemon("--blockdev driver=file,node-name=disk,filename=%1$s/disk.raw"
                + " --blockdev driver=qcow2,node-name=hidden,file.driver=file,file.filename=%1$s/hidden.qcow2,backing=disk"
                + " --blockdev driver=qcow2,node-name=active,file.driver=file,file.filename=%1$s/active.qcow2,backing=hidden"
                + " --blockdev driver=replication,node-name=top,mode=secondary,top-id=top,file=active"
                + " --export type=nbd,id=e,node-name=top,writable=on --metrics=" + port);
        assertEquals("suspended", replicationState());
        observe("replication", "qmp", "query-replication", port);
        JsonNode _ =
                execute("qmp", "xen-set-replication", "{\"enable\": false, \"primary\": false, \"failover\": true}");
        await().atMost(LIMIT).untilAsserted(() -> assertEquals("committed", replicationState()));
        assertEquals(1, readFile("disk.raw", 0));
        assertEquals(3, readFile("disk.raw", MIB));
        interfaces.assertCompatible("replication");
    }

    @ParameterizedTest
    @FieldSource("SINCE_BETA6")
    void the_stored_checksums_of_a_pair_reveal_damage(String release) throws Exception {
        unpack(release, "stopped");
        changeUnnoticed("P.raw", 0);
        Lockstep _ = startSecondary();
        Lockstep primary = startPrimary();
        Pair.awaitState(socket("p.mon"), "running");
        assertEquals(0x11, read(primary.uri(), 0));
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
        interfaces.assertCompatible("node");
    }

    @ParameterizedTest
    @FieldSource("RECENT")
    void the_stored_checksums_of_a_hub_reveal_damage(String release) throws Exception {
        unpack(release, "hub");
        changeUnnoticed("replicas/vm1/V1.raw", 10 * MIB);
        startHub();
        Peer.Result result = Tool.run("hub", "verify", "--monitor", socket("hub.mon"));
        assertEquals(1, result.exit(), result::toString);
        assertTrue(result.toString().contains("V1.raw"), result::toString);
    }

    @ParameterizedTest
    @FieldSource("RECENT")
    void a_backup_repository_restores_and_takes_the_next_increment(String release) throws Exception {
        unpack(release, "backup");
        Lockstep _ = start("nbd -t -f raw -k %1$s/disk.sock --monitor unix:%1$s/disk.mon %1$s/disk.raw");
        String output = Tool.succeed(words("backup run --repo %1$s/backups --monitor unix:%1$s/disk.mon"));
        assertTrue(output.contains("incremental"), output);
        for (int id = 1; id <= 3; id++) {
            Tool.succeed(words("backup restore --repo %1$s/backups --force %1$s/restored.raw --at " + id));
            for (int write = 1; write <= 3; write++) {
                assertEquals(write <= id ? write : 0, readFile("restored.raw", (write - 1) * MIB));
            }
        }
        // The old and the new backups are one history, and the old images can be merged.
        assertTrue(Tool.succeed(words("backup prune --repo %1$s/backups --keep-last 1"))
                .contains("kept 1 of 3"));
        Tool.succeed(words("backup restore --repo %1$s/backups --force %1$s/restored.raw"));
        assertEquals(-1, Files.mismatch(directory.resolve("restored.raw"), directory.resolve("disk.raw")));
    }

    @ParameterizedTest
    @CsvSource({
        "ab7866c3, compressed, ''",
        "ab7866c3, encrypted, --key-file %1$s/backup.key",
        "8b517ea5, compressed, ''",
        "8b517ea5, encrypted, --key-file %1$s/backup.key",
        "754cf931, compressed, ''",
        "754cf931, encrypted, --key-file %1$s/backup.key",
        "e1af6ed4, compressed, ''",
        "e1af6ed4, encrypted, --key-file %1$s/backup.key",
        "03526086, compressed, ''",
        "03526086, encrypted, --key-file %1$s/backup.key",
        "a8e9fea5, compressed, ''",
        "a8e9fea5, encrypted, --key-file %1$s/backup.key"
    })
    void compressed_and_encrypted_backups_restore(String release, String scenario, String key) throws Exception {
        unpack(release, scenario);
        assertRestores(Map.of(), "--repo %1$s/backups " + key);
    }

    /// The archive has MinIO's data directory.
    @ParameterizedTest
    @ValueSource(strings = {"8b517ea5", "754cf931", "e1af6ed4", "03526086", "a8e9fea5"})
    @NeedsPeers
    void a_repository_on_s3_restores(String release) throws Exception {
        unpack(release, "s3");
        try (S3Server server = new S3Server(directory)) {
            assertRestores(server.environment(), "--repo s3://backups/vm1 --key-file %1$s/backup.key");
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"754cf931", "e1af6ed4", "03526086", "a8e9fea5"})
    void a_backup_with_a_lost_block_restores_the_rest_and_names_the_block(String release) throws Exception {
        unpack(release, "cluster/backups");
        Peer.Result result = Tool.run(words("backup restore --repo %1$s/backups/volumes/vm7 %1$s/restored.raw"));
        assertEquals(1, result.exit(), result::toString);
        assertTrue(result.toString().contains("4096 bytes at offset " + MIB), result::toString);
        assertEquals(7, readFile("restored.raw", 0));
        assertEquals(0, readFile("restored.raw", MIB));
        assertEquals(7, readFile("restored.raw", MIB + 4096));
    }

    private void assertRestores(Map<String, String> environment, String repository) throws IOException {
        Function<String, Peer.Result> backup = command -> {
            String[] arguments = words("backup " + command + " " + repository);
            return environment.isEmpty() ? Tool.run(arguments) : Lockstep.run(environment, arguments);
        };
        backup.apply("verify").expectSuccess();
        for (int id = 1; id <= 2; id++) {
            backup.apply("restore --force %1$s/restored.raw --at " + id).expectSuccess();
            assertEquals(1, readFile("restored.raw", 0));
            assertEquals(id == 2 ? 2 : 0, readFile("restored.raw", MIB));
        }
    }

    private void checkDaemon(int port) throws IOException {
        JsonNode bitmap = execute("qmp", "query-named-block-nodes", "{}")
                .findPath("dirty-bitmaps")
                .path(0);
        assertEquals("daily", bitmap.path("name").asString());
        assertEquals(64 << 10, bitmap.path("count").asInt());
        assertFalse(bitmap.path("inconsistent").asBoolean());
        JsonNode _ = execute("qmp", "drive-backup", """
{"device": "disk", "job-id": "b", "sync": "full", "speed": 1, "format": "raw", "target": "%s/copy"}""".formatted(directory));
        observe("daemon", "qmp", "query-named-block-nodes", port);
        interfaces.assertCompatible("daemon");
    }

    private String replicationState() {
        return execute("qmp", "query-replication", "{}").findPath("state").asString();
    }

    private void observe(String kind, String monitor, String status, int metricsPort) throws IOException {
        interfaces.observe(kind, socket(monitor), status, "127.0.0.1:" + metricsPort);
    }
}
