package dev.lockstep.cli.qmp;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.event.EventList;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.keys.RotationProgress;
import dev.lockstep.cluster.report.IoHistory;
import dev.lockstep.cluster.report.VolumeCopies;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.colo.PairCommands;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.vm.VmCommands;
import dev.lockstep.colo.vm.VmStatus;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.agent.AgentStatus;
import java.io.IOException;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BiConsumer;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Collects the description of each reply for `docs/qmp.md`, by command name. It runs the commands of the daemon, the
/// pair, the hub and the agent. Those of a virtual machine need QEMU, and those of a cluster etcd, so it uses the
/// records that they return.
final class QmpReplies {
    private final Map<String, String> descriptions = new HashMap<>();

    private QmpReplies() {}

    /// Describes the commands that QEMU lacks. Adds a node and an export to the daemon.
    static Map<String, String> ofDaemon(QmpServer daemon, String socket) throws IOException, InterruptedException {
        ObjectNode start = Json.object();
        start.putObject("addr").put("type", "unix").putObject("data").put("path", socket);
        daemon.execute("nbd-server-start", start);
        daemon.execute("blockdev-add", Json.of(Map.of("driver", "null-co", "node-name", "disk")));
        daemon.execute("block-export-add", Json.of(Map.of("type", "nbd", "id", "e", "node-name", "disk")));
        QmpReplies replies = new QmpReplies();
        replies.run(daemon, "query-disk-health", Json.object());
        replies.descriptions.put(
                "query-recent-events", "Reply: the most recent events as they were sent, oldest first.\n");
        return replies.descriptions;
    }

    /// Runs the pair's commands on a node whose methods return samples.
    static Map<String, String> ofPair() throws IOException, InterruptedException {
        Side node = (Side) Proxy.newProxyInstance(
                Side.class.getClassLoader(),
                new Class<?>[] {Side.class},
                (_, method, _) ->
                        method.getReturnType() == void.class ? null : ReplyText.sample(method.getGenericReturnType()));
        Map<String, ObjectNode> arguments = Map.of(
                "colo-grow",
                Json.object().put("size", 0),
                "colo-set-resync-rate",
                Json.object().put("rate", 0),
                "colo-verify",
                Json.object().put("offset", 0),
                "colo-member-add",
                Json.of(Map.of("name", "c", "listen", "c:1", "monitor", "c:2")),
                "colo-member-remove",
                Json.object().put("member", ""),
                "colo-set-min-replicas",
                Json.object().put("count", 0),
                "xen-set-replication",
                Json.of(Map.of("enable", false, "primary", true)));
        Map<String, List<Class<?>>> records = Map.of(
                "colo-status", List.of(Status.class, Status.Health.class, Status.Replicas.class),
                "colo-failover", List.of(Side.FailoverOutcome.class),
                "colo-last-pause", List.of(Side.Pause.class),
                "colo-verify", List.of(Side.Verified.class));
        QmpReplies replies = new QmpReplies();
        for (Command<?> command : new PairCommands(() -> node).commands()) {
            String name = command.name();
            JsonNode reply = command.execute(arguments.getOrDefault(name, Json.object()));
            replies.descriptions.put(name, ReplyText.describe(reply, records.getOrDefault(name, List.of())));
        }
        return replies.descriptions;
    }

    static Map<String, String> ofVm() {
        QmpReplies replies = new QmpReplies();
        replies.add("vm-status", VmStatus.class);
        replies.add("vm-failover", VmStatus.class);
        replies.add("vm-stop", VmCommands.Stopped.class);
        replies.add("vm-discard-standby", VmCommands.Discarded.class);
        List.of("vm-switchover", "vm-start", "vm-protect", "vm-unprotect", "vm-set-power")
                .forEach(name -> replies.descriptions.put(name, ""));
        return replies.descriptions;
    }

    static Map<String, String> ofCluster() {
        Map<String, String> replies = new HashMap<>();
        BiConsumer<String, String> add =
                (names, reply) -> Stream.of(names.split(" ", -1)).forEach(name -> replies.put(name, reply));
        add.accept(
                "cluster-drive-add cluster-drive-remove cluster-drive-set",
                ReplyText.describe(
                        RecordJson.tree(new DriveRecord("pool", "a", "/srv", "ssd", false)),
                        List.of(DriveRecord.class)));
        add.accept("cluster-drain cluster-resume cluster-remove cluster-set volume-end-import volume-delete", "");
        add.accept(
                "volume-status volume-create volume-adopt volume-resize volume-set volume-move volume-recover",
                ReplyText.describe(sample(VolumeStatus.class), List.of(VolumeStatus.class)));
        add.accept(
                "guest-start guest-stop guest-migrate guest-set",
                ReplyText.describe(sample(GuestStatus.class), List.of(GuestStatus.class)));
        add.accept(
                "cluster-etcd-members cluster-add-etcd",
                ReplyText.describe(Json.array().add(sample(EtcdMember.class)), List.of(EtcdMember.class)));
        replies.put(
                "cluster-status",
                ReplyText.describe(
                                sample(ClusterStatus.class).without(List.of("volumes", "guests", "schedules")),
                                List.of(ClusterStatus.class))
                        + "- `volumes`, `guests`, `schedules` ([object]): Each as in the reply of [`volume-status`](#volume-status), [`guest-start`](#guest-start) or [`schedule-list`](#schedule-list).\n");
        replies.put(
                "cluster-recover",
                ReplyText.describe(sample(ClusterCalls.Recovery.class), List.of(ClusterCalls.Recovery.class)));
        replies.put("query-io-history", ReplyText.describe(sample(IoHistory.class), List.of(IoHistory.class)));
        replies.put(
                "query-cluster-usage",
                "Reply: an object with the reply of [`query-volume-usage`](#query-volume-usage) for each volume.\n");
        replies.put("query-volume-usage", "Reply: an object with the bytes (int) for each host that responds.\n");
        replies.put(
                "query-blockstats",
                "Reply: a list of `device` (str), the volume's name, and `stats` (object), as in QEMU.\n");
        replies.put(
                "cluster-events",
                ReplyText.describe(sample(EventList.class), List.of(EventList.class, ClusterEvent.class)));
        add.accept(
                "cluster-rotate-key x-rotate-key-step",
                ReplyText.describe(sample(RotationProgress.class), List.of(RotationProgress.class)));
        replies.put("cluster-client-list", "Reply: a list of names (str).\n");
        replies.put("volume-copies", ReplyText.describe(sample(VolumeCopies.class), List.of(VolumeCopies.class)));
        replies.put(
                "volume-use-reserve",
                "Reply: `roomBytes` (how much the volume may take, by the host of each full pool), and `warnings` ([str]).\n");
        replies.put("guest-add", "Reply: as for [`guest-start`](#guest-start), and `warnings` ([str]).\n");
        replies.put("guest-create", "Reply: as for [`guest-start`](#guest-start).\n");
        replies.put(
                "guest-describe",
                "Reply: `name`, `uuid`, `xml` and `host` (str), `volumes` and `localDisks` ([str]), `stopped` (bool) and `restartAfterSeconds` (int).\n");
        replies.put("guest-delete", "Reply: `pendingHosts` ([str]), the hosts that have yet to undefine the domain.\n");
        replies.put(
                "guest-delete-list",
                "Reply: `name` and `uuid` (str), `volumes`, `snapshots` and `schedules` ([str]), and `kept`, an object with the reason (str) for each volume that stays.\n");
        replies.put("guest-import-check", "Reply: `uuid` and `socket` (str).\n");
        add.accept("cluster-shutdown cluster-cancel-shutdown volume-clone guest-clone", "");
        add.accept("snapshot-delete snapshot-revert schedule-remove", "");
        add.accept("snapshot-pin snapshot-unpin snapshot-recover", "");
        add.accept(
                "snapshot-limit",
                ReplyText.describe(
                        sample(SnapshotCalls.Usage.class), List.of(SnapshotCalls.Usage.class, SnapshotLimits.class)));
        add.accept(
                "snapshot-create snapshot-list",
                ReplyText.describe(Json.array().add(sample(SnapshotStatus.class)), List.of(SnapshotStatus.class)));
        replies.put(
                "schedule-list",
                ReplyText.describe(Json.array().add(sample(ScheduleStatus.class)), List.of(ScheduleStatus.class)));
        add.accept(
                "snapshot-schedule backup-schedule",
                "Reply: as an element of the reply of [`schedule-list`](#schedule-list).\n");
        replies.put("schedule-run", "Reply: a list of `type` and `name` (str).\n");
        replies.put("cluster-stop", "Reply: an object with a member (str) for each host.\n");
        replies.put("guest-resize", "Reply: `message` (str).\n");
        replies.put(
                "volume-claim",
                "Reply: `volume`, `volumeId`, `id`, `holder` and `owner` (str), `ownerOf` (str or null; the `id` unless the owner is only presumed), `fenced` (bool), and `former`, an object with the claim (str) of each earlier holder that is still fenced.\n");
        replies.put("volume-release", "");
        replies.put("volume-grow-mount", "Reply: `mounted` (bool), whether there was a file system to grow.\n");
        replies.put("guest-remove", "Reply: `name` (str), and `state` (str), which is `removed` or `removing`.\n");
        replies.put("volume-verify", "Reply: as for [`colo-verify`](#colo-verify).\n");
        replies.put("query-volumes", "Reply: a list of the replies of [`colo-status`](#colo-status).\n");
        replies.put(
                "poll-volumes",
                "Reply: a list of `id` (int), and either `return` (the poll's reply) or `class` (str) and `desc` (str).\n");
        return replies;
    }

    private static ObjectNode sample(Class<? extends Record> type) {
        return RecordJson.tree((Record) ReplyText.sample(type));
    }

    /// Takes the machine `vm1`, whose agent has the volume `V1`, through a recovery test, a failover and a failback.
    static Map<String, String> ofHubAndAgent(QmpServer hub, QmpServer agent) throws Exception {
        ObjectNode machine = Json.object().put("machine", "vm1");
        await().pollInterval(Duration.ofMillis(10))
                .atMost(Duration.ofMinutes(1))
                .untilAsserted(() -> assertEquals(
                        "protected",
                        hub.execute("hub-status", Json.object()).at("/0/state").asString()));
        QmpReplies replies = new QmpReplies();
        replies.run(agent, "query-agent", Json.object(), AgentStatus.class);
        replies.run(agent, "agent-resize", Json.object().put("volume", "V1"));
        replies.run(hub, "hub-mark", machine.deepCopy().put("name", "named"));
        replies.run(hub, "hub-points", machine);
        replies.run(hub, "hub-status", machine, hubRecord("MachineStatus"));
        replies.run(hub, "hub-timeline", machine, hubRecord("Timeline"));
        replies.run(hub, "hub-verify-status", machine, hubRecord("storage.Verifier$Report"));
        replies.run(hub, "hub-verify", machine);
        replies.run(hub, "hub-test", machine);
        hub.execute("hub-test", machine.deepCopy().put("end", true));
        replies.run(hub, "hub-recover", machine);
        replies.run(hub, "hub-return", machine);
        // It returns nothing, and fails unless an agent is waiting.
        replies.descriptions.put("hub-accept", "");
        replies.run(agent, "quit", Json.object());
        return replies.descriptions;
    }

    /// Returns a record that is private to the hub's package.
    private static Class<?> hubRecord(String name) throws ClassNotFoundException {
        return Class.forName("dev.lockstep.repagent.hub." + name);
    }

    private void run(QmpServer monitor, String command, ObjectNode arguments, Class<?>... records)
            throws IOException, InterruptedException {
        descriptions.put(command, ReplyText.describe(monitor.execute(command, arguments), List.of(records)));
    }

    private void add(String command, Class<? extends Record> reply) {
        descriptions.put(command, ReplyText.describe(Json.of((Record) ReplyText.sample(reply)), List.of(reply)));
    }
}
