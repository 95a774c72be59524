package dev.lockstep.repagent.agent;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.TestTls;
import dev.lockstep.repagent.hub.Hub;
import dev.lockstep.repagent.hub.HubOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.LongAdder;
import java.util.stream.Stream;
import org.awaitility.core.ConditionFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A real agent and a real hub in one process, with a sparse file as the disk.
class AgentAndHubTest {
    private static final long MIB = 1 << 20;
    private static final long TIB = 1L << 40;

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final Closer opened = new Closer();
    private final LongAdder readBytes = new LongAdder();
    private final List<String> events = new CopyOnWriteArrayList<>();
    private int marks;

    @SuppressWarnings("NullAway.Init")
    private Hub hub;

    @SuppressWarnings("NullAway.Init")
    private Agent agent;

    @SuppressWarnings("NullAway.Init")
    private Gate file;

    @BeforeEach
    void start_hub() throws IOException {
        hub = opened.add(Hub.start(
                new HubOptions(
                        directory.resolve("replicas"),
                        Duration.ofHours(1),
                        Long.MAX_VALUE,
                        socket("hub"),
                        socket("past"),
                        socket("monitor"),
                        TestTls.NONE,
                        Protocol.DEFAULT_MAX_LAG),
                new Hub.OwnUserOnly(false, false)));
    }

    @AfterEach
    void stop() throws IOException {
        opened.close();
    }

    private Address socket(String name) {
        return new Address.Unix(directory.resolve(name));
    }

    private void createDisk(long bytes) throws IOException {
        file = new Gate(opened.add(FileDevice.create(FileOptions.of(directory.resolve("disk")), bytes)));
        AgentOptions options = AgentOptions.of("vm1", socket("hub"), null, null, false);
        agent = opened.add(new Agent(options, InstantSource.system(), SendQueue.LIMIT_BYTES, 10));
        agent.begin();
    }

    private Gate protect() throws IOException {
        Gate counted = new Gate(new ResizableFilter(file) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                readBytes.add(target.remaining());
                super.read(offset, target);
            }
        });
        return new Gate(opened.add(agent.protect("V1", counted, directory.resolve("log"))));
    }

    private JsonNode ask(String command, String arguments) throws Exception {
        return hub.execute(command, (ObjectNode) Json.parse(arguments.replace('\'', '"')));
    }

    private JsonNode status() throws Exception {
        return ask("hub-status", "{}").path(0);
    }

    private static ConditionFactory eventually() {
        return await().atMost(Duration.ofMinutes(1)).pollInterval(Duration.ofMillis(20));
    }

    /// Creates a recovery point at once, and returns the name of its export.
    private String mark() throws Exception {
        JsonNode _ = ask("hub-mark", "{'machine': 'vm1', 'name': 'm%d'}".formatted(++marks));
        return "vm1/V1@m" + marks;
    }

    private String markWhenInSync() {
        return eventually().ignoreExceptionsInstanceOf(IOException.class).until(this::mark, _ -> true);
    }

    private RemoteDevice open(String export) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(new NbdUri(socket("past"), export)));
    }

    private static void fill(BlockDevice disk, long offset, int length, int value) throws BlockException {
        byte[] data = new byte[length];
        Arrays.fill(data, (byte) value);
        disk.write(offset, ByteBuffer.wrap(data), WriteFlag.NONE);
    }

    private static ByteBuffer read(BlockDevice disk, long offset) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate((int) MIB);
        disk.read(offset, data);
        return data.flip();
    }

    private void assertReplicated(String export, long... offsets) throws IOException {
        try (RemoteDevice replica = open(export)) {
            assertEquals(file.size(), replica.size());
            for (long offset : offsets) {
                assertEquals(read(file, offset), read(replica, offset), "at " + offset);
            }
        }
    }

    private void followEvents(Address monitor) throws Exception {
        opened.add(QmpClient.connect(monitor, Duration.ofMinutes(1), new QmpClient.Listener() {
            @Override
            public void event(Event event) {
                JsonNode data = event.data();
                assertFalse(data.path("cause").asString().isEmpty());
                events.add("%s %s"
                        .formatted(
                                event.name(),
                                data.path(data.has("to") ? "to" : "file").asString()));
            }
        }));
    }

    @Test
    void the_first_sync_and_a_discard_read_no_holes() throws Exception {
        createDisk(TIB + 512);
        fill(file, 5000, 100_000, 1);
        fill(file, TIB / 2, 512, 2);
        Gate guest = protect();
        String first = markWhenInSync();
        assertReplicated(first, 0, TIB / 2, TIB + 512 - MIB);
        guest.discard(0, TIB);
        assertReplicated(mark(), 0, TIB / 2);
        try (RemoteDevice before = open(first)) {
            assertEquals(2, read(before, TIB / 2).get(0));
        }
        assertTrue(readBytes.sum() < 4 * MIB, readBytes::toString);
        assertTrue(status().path("journalBytes").asLong() < MIB);
    }

    @Slow
    @Test
    void writes_of_parts_of_sectors_leave_every_point_exact() throws Exception {
        createDisk(MIB);
        fill(file, 0, (int) MIB, 9);
        Gate guest = protect();
        String _ = markWhenInSync();
        Random random = new Random(Seeds.get());
        for (int round = 0; round < 10; round++) {
            fill(guest, 512L * random.nextInt(4), 1 + random.nextInt(100), round);
            fill(guest, random.nextInt(8192), 1 + random.nextInt(2000), round);
            guest.zero(random.nextInt(8192), 1 + random.nextInt(2000), WriteFlag.NONE);
            assertReplicated(mark(), 0);
        }
    }

    @Slow
    @Test
    void a_disk_grows_while_it_is_protected() throws Exception {
        createDisk(MIB + 512);
        Gate guest = protect();
        String _ = markWhenInSync();
        try (QmpServer monitor = AgentMonitor.create(agent, Map.of("V1", guest), () -> {})) {
            ObjectNode volume = Json.object().put("volume", "V1");
            assertThrows(IOException.class, () -> monitor.execute("agent-resize", volume.put("size", MIB)));
            assertEquals(
                    20 * MIB,
                    monitor.execute("agent-resize", volume.put("size", 20 * MIB))
                            .path("size")
                            .asLong());
        }
        fill(guest, MIB - 512, 4096, 1);
        fill(guest, 19 * MIB, 4096, 2);
        assertReplicated(markWhenInSync(), 0, MIB, 19 * MIB);
        fill(guest, 10 * MIB, 4096, 3);
        assertReplicated(mark(), 10 * MIB);
    }

    @Test
    @Slow
    void a_failback_reads_no_holes_and_reports_each_state() throws Exception {
        followEvents(socket("monitor"));
        createDisk(TIB);
        fill(file, 0, 4096, 1);
        Gate guest = protect();
        String _ = markWhenInSync();
        eventually().until(() -> events.contains("HUB_STATE_CHANGED protected"));
        fill(guest, TIB / 4, 4096, 2);
        JsonNode _ = ask("hub-recover", "{'machine': 'vm1', 'at': 'm%d'}".formatted(marks));
        try (RemoteDevice recovered = open("vm1/V1")) {
            fill(recovered, TIB / 2, 4096, 3);
        }
        // The source disk has grown meanwhile, and has data that the hub has never seen.
        guest.resize(TIB + MIB);
        fill(file, TIB, 4096, 4);
        // The rejected agent accepts no write that the failback would overwrite.
        eventually().untilAsserted(() -> assertThrows(BlockException.class, () -> fill(guest, TIB / 4, 4096, 2)));
        assertEquals(1, read(guest, 0).get());
        JsonNode _ = ask("hub-return", "{'machine': 'vm1'}");
        assertReplicated(markWhenInSync(), 0, TIB / 4, TIB / 2, TIB);
        assertEquals(
                List.of(1, 0, 3, 4),
                List.of(
                        (int) read(file, 0).get(),
                        (int) read(file, TIB / 4).get(),
                        (int) read(file, TIB / 2).get(),
                        (int) read(file, TIB).get()));
        assertTrue(readBytes.sum() < 8 * MIB, readBytes::toString);
        eventually()
                .untilAsserted(() -> assertEquals(
                        Stream.of(
                                        "synchronising",
                                        "protected",
                                        "recovered",
                                        "returning",
                                        "behind",
                                        "synchronising",
                                        "protected")
                                .map(state -> "HUB_STATE_CHANGED " + state)
                                .toList(),
                        events));
    }

    @Test
    void the_agent_reports_its_states() throws Exception {
        createDisk(MIB);
        followEvents(opened.add(AgentMonitor.create(agent, Map.of(), () -> {})).listen(socket("agent")));
        Gate _ = protect();
        eventually().until(() -> events.contains("AGENT_STATE_CHANGED protected"));
        hub.close();
        eventually()
                .untilAsserted(() -> assertEquals(
                        Stream.of("synchronising", "protected", "away")
                                .map(state -> "AGENT_STATE_CHANGED " + state)
                                .toList(),
                        events));
    }

    @Test
    @Slow
    void damage_is_reported_and_the_agent_repairs_it() throws Exception {
        createDisk(MIB);
        fill(file, 0, (int) MIB, 1);
        Gate guest = protect();
        String point = markWhenInSync();
        guest.device().close();
        followEvents(socket("monitor"));
        try (RandomAccessFile image =
                new RandomAccessFile(directory.resolve("replicas/vm1/V1.raw").toFile(), "rw")) {
            image.seek(70_000);
            image.write(3);
        }
        JsonNode _ = ask("hub-verify", "{}");
        eventually().until(() -> events.contains("HUB_DAMAGE_FOUND V1.raw"));
        assertEquals(
                "V1.raw", ask("hub-verify-status", "{}").at("/0/damage/0/file").asString());
        assertEquals(1, status().path("damagedFiles").asInt());
        assertTrue(status().path("error").asString().contains("V1.raw is damaged"));
        assertThrows(BlockException.class, () -> assertReplicated(point, 0));
        Gate _ = protect();
        eventually().until(() -> status().path("damagedFiles").asInt() == 0);
        assertReplicated(point, 0);
    }
}
