package dev.lockstep.colo;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.lang.reflect.Proxy;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

class ColoMonitorTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final Recorder replica = new Recorder();
    private final List<Event> events = new CopyOnWriteArrayList<>();
    private ColoMonitor monitor;
    private QmpClient client;

    @BeforeEach
    void start() throws Exception {
        Side side = (Side) Proxy.newProxyInstance(
                Side.class.getClassLoader(),
                new Class<?>[] {Side.class},
                (_, method, arguments) -> Recorder.class
                        .getMethod(method.getName(), method.getParameterTypes())
                        .invoke(replica, arguments));
        monitor = new ColoMonitor(() -> side);
        Address address = monitor.listen(new Address.Unix(directory.resolve("mon")), PairTls.NONE);
        client = QmpClient.connect(address, TIMEOUT, new QmpClient.Listener() {
            @Override
            public void event(Event event) {
                events.add(event);
            }
        });
    }

    @AfterEach
    void stop() {
        client.close();
        monitor.close();
    }

    @Test
    void the_status_has_every_documented_field() throws Exception {
        assertEquals(
                "{\"name\":\"vm1\",\"role\":\"secondary\",\"state\":\"failing-over\",\"epoch\":7,"
                        + "\"generation\":\"ab\",\"inSync\":true,\"holdsWrites\":false,\"bufferedBytes\":30,"
                        + "\"droppedBytes\":10,\"buffers\":\"durable\",\"peer\":{\"address\":\"127.0.0.1:1\","
                        + "\"connected\":true,\"lastHeardMs\":12},\"sync\":null,\"error\":null,"
                        + "\"export\":\"nbd://127.0.0.1:2/vm1\","
                        + "\"listen\":\"nbd://127.0.0.1:3/vm1\",\"monitor\":\"127.0.0.1:4\","
                        + "\"bufferUse\":{\"bytes\":30,\"limitBytes\":100},\"advice\":\"wait\","
                        + "\"disks\":[{\"name\":\"vm1\",\"file\":\"d.raw\",\"sizeBytes\":4096,"
                        + "\"export\":\"nbd://127.0.0.1:2/vm1\",\"offsetBytes\":0,\"headerBytes\":0}],"
                        + "\"policy\":{\"writes\":\"stop\",\"silentMs\":1,\"unansweredMs\":2,\"arbitrated\":false},"
                        + "\"mode\":\"colo\",\"disk\":\"up-to-date\",\"connection\":\"connected\",\"arbiter\":null,"
                        + "\"outOfSyncBytes\":null,\"canServe\":null,\"pairId\":\"cd\","
                        + "\"clients\":{\"connections\":0,\"waitingRequests\":0,\"waitingFor\":null,\"owner\":false},"
                        + "\"hook\":null,\"verification\":null,\"integrity\":null,\"scrub\":null}",
                run("colo-status", "{}"));
    }

    @Test
    void replication_errors_show_as_qemu_shows_them() throws Exception {
        assertEquals("{\"error\":false}", run("query-xen-replication-status", "{}"));
        replica.error = "backup failed";
        assertEquals("{\"error\":true,\"desc\":\"backup failed\"}", run("query-xen-replication-status", "{}"));
    }

    @Test
    void each_command_invokes_its_operation_on_the_node() throws Exception {
        run("xen-colo-do-checkpoint", "{}");
        assertEquals("{\"epoch\":8}", run("colo-checkpoint-now", "{}"));
        run("x-colo-lost-heartbeat", "{}");
        run("xen-set-replication", "{'enable':false,'primary':false,'failover':true}");
        assertEquals("{\"droppedBytes\":4096,\"lastHeardMs\":5}", run("colo-failover", "{'to':'latest','force':true}"));
        run("colo-resync", "{'secondary':'nbd://h:1/vm1','secondary-monitor':'h:2','force':true}");
        replica.role = Role.PRIMARY;
        run("colo-switchover", "{}");
        assertEquals(
                "{'endBytes':9,'diskBytes':90,'differing':[{'offset':4,'length':1}]}".replace('\'', '"'),
                run("colo-verify", "{\"offset\": 4}"));
        run("x-colo-lost-heartbeat", "{}");
        run("xen-set-replication", "{'enable':false,'primary':true}");
        run("quit", "{}");
        assertEquals(
                List.of(
                        "checkpoint",
                        "checkpoint",
                        "failover CHECKPOINT false",
                        "failover CHECKPOINT false",
                        "failover LATEST true",
                        "resync nbd://h:1/vm1 h:2 true",
                        "switchover",
                        "go alone",
                        "go alone"),
                replica.calls);
        assertTrue(monitor.daemon().isEnding());
    }

    @Test
    void invalid_commands_are_rejected() {
        for (String[] wrong : new String[][] {
            {"xen-set-replication", "{'enable':false,'primary':true}"},
            {"xen-set-replication", "{'enable':false,'primary':false}"},
            {"xen-set-replication", "{'enable':true,'primary':false,'failover':true}"},
            {"xen-set-replication", "{'primary':false}"},
            {"colo-failover", "{'to':'yesterday'}"},
            {"colo-resync", "{'secondary-monitor':'h:2'}"},
            {"colo-resync", "{'secondary':'x','secondary-monitor':'h:2'}"}
        }) {
            assertThrows(QmpException.class, () -> run(wrong[0], wrong[1]), wrong[1]);
        }
        assertEquals(List.of(), replica.calls);
    }

    @Test
    void status_and_pause_have_the_fields_of_the_schema() throws Exception {
        assertEquals("{\"totalMicros\":3,\"drainMicros\":2,\"flushMicros\":1}", run("colo-last-pause", "{}"));
        assertEquals("{\"running\":true,\"singlestep\":false,\"status\":\"running\"}", run("query-status", "{}"));
    }

    @Test
    void block_nodes_have_the_expected_names_on_a_secondary_and_a_primary() throws Exception {
        Path file = Files.write(directory.resolve("d.raw"), new byte[1 << 20]);
        NullDevice inside = new NullDevice(1 << 20, Duration.ZERO, true);
        try (PairNodes pair = new PairNodes(monitor.daemon(), "vm1", Disks.lone(file, "raw"))) {
            Gate _ = pair.serve(inside, inside, new Buffers.Ram());
            JsonNode nodes = Json.parse(run("query-named-block-nodes", "{}"));
            JsonNode active = nodes.get(0);
            assertEquals("active-disk", active.path("node-name").asString());
            assertEquals("hidden-disk", nodes.get(1).path("node-name").asString());
            assertEquals("ram", active.path("backing_file").asString());
            assertEquals(2, active.path("backing_file_depth").asInt());
            assertTrue(active.path("cache").path("no-flush").asBoolean());
            assertEquals(nodes.get(1).path("image"), active.path("image").path("backing-image"), nodes::toString);
            JsonNode disk = nodes.get(2);
            assertEquals("secondary-disk", disk.path("node-name").asString());
            assertEquals("raw", disk.path("drv").asString());
            assertEquals(1 << 20, disk.path("image").path("virtual-size").asInt());
            assertEquals(0, disk.path("backing_file_depth").asInt());
            assertFalse(disk.has("backing_file"));
            assertFalse(disk.path("cache").path("no-flush").asBoolean());
            String flat = run("query-named-block-nodes", "{'flat':true}");
            assertFalse(flat.contains("backing-image"), flat);

            pair.promote();
            nodes = Json.parse(run("query-named-block-nodes", "{}"));
            assertEquals("vm1", nodes.get(0).path("node-name").asString());
            assertEquals("quorum", nodes.get(0).path("drv").asString());
            assertEquals("local", nodes.get(1).path("node-name").asString());
        }
    }

    @Test
    void events_have_the_fields_of_the_schema() {
        monitor.report(new QuorumEvent.ReportBad(QuorumEvent.Operation.WRITE, "gone", "children.1", 1000, 100));
        monitor.report(new QuorumEvent.Failure("vm1", 0, 4096));
        monitor.coloExit(Role.PRIMARY, ColoMonitor.ExitReason.ERROR);
        await().until(() -> events.size() == 3);
        assertEquals(
                "{\"type\":\"write\",\"error\":\"gone\",\"node-name\":\"children.1\","
                        + "\"sector-num\":1,\"sectors-count\":2}",
                events.get(0).data().toString());
        assertEquals(
                "{\"reference\":\"vm1\",\"sector-num\":0,\"sectors-count\":8}",
                events.get(1).data().toString());
        assertEquals(
                "{\"mode\":\"primary\",\"reason\":\"error\"}",
                events.get(2).data().toString());
    }

    private String run(String command, String arguments) throws Exception {
        ObjectNode parsed = (ObjectNode) Json.parse(arguments);
        return client.execute(command, parsed, TIMEOUT).toString();
    }

    /// The methods of [Side] that the tests reach. It records the calls that it receives.
    static final class Recorder {
        private final List<String> calls = new CopyOnWriteArrayList<>();
        private volatile Role role = Role.SECONDARY;
        private volatile @Nullable String error;

        public Status status() {
            return new Status(
                    "vm1",
                    role,
                    State.FAILING_OVER,
                    7,
                    "ab",
                    true,
                    false,
                    30,
                    10,
                    "durable",
                    new BufferUse(30, 100),
                    new Status.Peer("127.0.0.1:1", true, 12L),
                    null,
                    error,
                    "wait",
                    List.of(new Status.Disk("vm1", "d.raw", 4096, "nbd://127.0.0.1:2/vm1", 0, 0)),
                    "nbd://127.0.0.1:3/vm1",
                    "127.0.0.1:4",
                    new Status.Policy("stop", 1, 2, false),
                    new Status.Health(
                            Mode.COLO,
                            DiskState.UP_TO_DATE,
                            "connected",
                            null,
                            null,
                            null,
                            new Status.Clients(0, 0, null, false),
                            null,
                            "cd",
                            null,
                            null,
                            null,
                            null));
        }

        public long checkpoint() {
            calls.add("checkpoint");
            return 8;
        }

        public Side.FailoverOutcome failover(FailoverTo to, boolean force) {
            calls.add("failover " + to + " " + force);
            return new Side.FailoverOutcome(4096, 5L);
        }

        public void resync(NbdUri secondary, Address secondaryMonitor, boolean force) {
            calls.add("resync " + secondary.format() + " " + secondaryMonitor + " " + force);
        }

        public Side.Verified verify(long offset, boolean repair) {
            return new Side.Verified(offset + 5, 90, List.of(new Side.Range(offset, 1)), List.of());
        }

        public void switchover() {
            calls.add("switchover");
        }

        public void goAlone() {
            calls.add("go alone");
        }

        public Side.Pause lastPause() {
            return new Side.Pause(3, 2, 1);
        }
    }
}
