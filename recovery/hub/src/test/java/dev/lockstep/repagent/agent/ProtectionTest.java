package dev.lockstep.repagent.agent;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DecliningDevice;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.TestTls;
import dev.lockstep.repagent.hub.Hub;
import dev.lockstep.repagent.hub.HubOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.time.InstantSource;
import java.time.LocalDateTime;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.FutureTask;
import org.awaitility.core.ConditionFactory;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Tests a real agent and hub with faults of the disk and the connection.
@Order(1)
class ProtectionTest {
    private static final int CLUSTER = Protocol.CLUSTER_BYTES;
    private static final int BYTES = 64 * CLUSTER + 512;

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final Random random = new Random(Seeds.next("ProtectionTest"));
    private final byte[] content = new byte[BYTES];
    private final Disk disk = new Disk();
    private int marks;

    @SuppressWarnings("NullAway.Init")
    private Hub hub;

    @SuppressWarnings("NullAway.Init")
    private Agent agent;

    /// A disk that can have a bad sector, and can cut the agent's connection.
    private final class Disk extends FilterDevice {
        private volatile long bad = -1;
        private volatile boolean cuts;

        Disk() {
            super(new Gate(new MemoryDevice(BYTES)));
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            if (offset <= bad && bad < offset + target.remaining()) {
                throw new BlockException(Kind.IO, "a bad sector at %d".formatted(bad));
            }
            maybeCut();
            super.read(offset, target);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            maybeCut();
            super.write(offset, source, flags);
        }

        private void maybeCut() {
            if (cuts && random.nextInt(60) == 0) {
                agent.disconnect();
            }
        }
    }

    @BeforeEach
    void start() throws IOException {
        random.nextBytes(content);
        disk.write(0, ByteBuffer.wrap(content), WriteFlag.NONE);
        hub = Hub.start(
                new HubOptions(
                        directory.resolve("replicas"),
                        Duration.ofHours(1),
                        Long.MAX_VALUE,
                        socket("hub"),
                        socket("past"),
                        socket("monitor"),
                        TestTls.NONE,
                        Protocol.DEFAULT_MAX_LAG),
                new Hub.OwnUserOnly(false, false));
    }

    @AfterEach
    void stop() throws IOException {
        agent.close();
        hub.close();
    }

    private Address socket(String name) {
        return new Address.Unix(directory.resolve(name));
    }

    private BlockDevice protect(@Nullable Path hook) throws IOException {
        agent = Agent.start(AgentOptions.of("vm1", socket("hub"), null, hook, false), InstantSource.system());
        return agent.protect("V1", new Gate(new DecliningDevice(disk)), directory.resolve("log"));
    }

    private JsonNode ask(String command, String arguments) throws Exception {
        Duration soon = Duration.ofMinutes(1);
        try (QmpClient client = QmpClient.connect(socket("monitor"), soon, new QmpClient.Listener() {})) {
            return client.execute(command, (ObjectNode) Json.parse(arguments.replace('\'', '"')), soon);
        }
    }

    private static ConditionFactory soon() {
        return await().atMost(Duration.ofMinutes(2)).pollInterval(Duration.ofMillis(20));
    }

    private void awaitProtected() {
        soon().until(() -> agent.progress().state() == AgentStatus.State.PROTECTED);
        assertTrue(agent.progress().behindMillis() >= 0, "a protected machine has a recovery point");
    }

    private RemoteDevice open(String export) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(new NbdUri(socket("past"), export)));
    }

    private byte[] read(String export) throws IOException {
        try (RemoteDevice past = open(export)) {
            ByteBuffer bytes = ByteBuffer.allocate(BYTES);
            past.read(0, bytes);
            return bytes.array();
        }
    }

    /// Waits until a new recovery point has the expected contents.
    private void awaitReplica() {
        soon().ignoreExceptions().untilAsserted(() -> {
            String name = "m" + ++marks;
            JsonNode _ = ask("hub-mark", "{'machine': 'vm1', 'name': '%s'}".formatted(name));
            assertArrayEquals(content, read("vm1/V1@" + name));
        });
    }

    @Test
    @Slow
    void a_bad_sector_is_named_and_the_rest_is_protected() throws Exception {
        disk.bad = 3 * CLUSTER + 5;
        BlockDevice guest = protect(null);
        awaitProtected();
        String problem = agent.progress().problem();
        assertTrue(problem.contains("64 KiB of the disk 'V1'"), problem);
        assertTrue(problem.contains("0x30000"), problem);
        JsonNode status = ask("hub-status", "{'machine': 'vm1'}").get(0);
        assertEquals("protected", status.get("state").asString());
        assertTrue(status.get("error").asString().contains("64 KiB of its disks"));
        byte[] replica = read("vm1/V1");
        byte[] expected = content.clone();
        Arrays.fill(expected, 3 * CLUSTER, 4 * CLUSTER, (byte) 0);
        assertArrayEquals(expected, replica);

        disk.bad = -1;
        soon().until(() -> agent.progress().problem().isEmpty());
        awaitProtected();
        awaitReplica();
        guest.close();
    }

    @Slow
    @Test
    void the_freeze_hook_quiesces_a_recovery_point() throws Exception {
        Path calls = directory.resolve("calls");
        BlockDevice guest = protect(hook("echo $1 >> %s\ntest ! -e %s.bad".formatted(calls, calls)));
        awaitProtected();
        JsonNode quiet = ask("hub-mark", "{'machine': 'vm1', 'name': 'quiet', 'quiesce': true}");
        assertTrue(quiet.get("quiesced").asBoolean());
        soon().until(() -> Files.readString(calls).equals("freeze\nthaw\n"));
        assertTrue(!ask("hub-mark", "{'machine': 'vm1', 'name': 'loud'}")
                .get("quiesced")
                .asBoolean());
        Files.createFile(Path.of(calls + ".bad"));
        String refusal = assertThrows(
                        QmpException.class, () -> ask("hub-mark", "{'machine': 'vm1', 'name': 'bad', 'quiesce': true}"))
                .description();
        assertTrue(refusal.contains("the guest was not frozen"), refusal);
        assertThrows(IOException.class, () -> read("vm1/V1@bad"));
        Files.delete(Path.of(calls + ".bad"));
        assertTrue(ask("hub-mark", "{'machine': 'vm1', 'name': 'bad', 'quiesce': true}")
                .get("quiesced")
                .asBoolean());
        assertArrayEquals(content, read("vm1/V1@bad"));
        guest.close();
    }

    @Test
    void a_disk_that_is_written_gets_a_recovery_point_each_second() throws Exception {
        BlockDevice guest = protect(null);
        awaitProtected();
        // A stall of the machine widens a gap, so this waits for any two short ones in a row.
        soon().until(() -> {
            change(guest, 1);
            List<LocalDateTime> times = ask("hub-points", "{'machine': 'vm1'}")
                    .valueStream()
                    .map(point -> LocalDateTime.parse(point.path("time").asString()))
                    .sorted()
                    .toList();
            return times.size() > 3
                    && Duration.between(times.get(times.size() - 3), times.getLast())
                                    .toSeconds()
                            <= 2;
        });
    }

    private Path hook(String commands) throws IOException {
        Path hook = Files.writeString(directory.resolve("hook"), "#!/bin/sh\n" + commands);
        return Files.setPosixFilePermissions(hook, PosixFilePermissions.fromString("rwx------"));
    }

    @Slow
    @Test
    void an_agent_that_is_stopped_leaves_no_guest_frozen() throws Exception {
        Path calls = directory.resolve("calls");
        BlockDevice guest = protect(hook("test $1 = freeze || sleep 1\necho $1 >> %s".formatted(calls)));
        awaitProtected();
        Thread.ofVirtual()
                .start(new FutureTask<>(() -> ask("hub-mark", "{'machine': 'vm1', 'name': 'last', 'quiesce': true}")));
        soon().until(() -> Files.exists(calls));
        guest.close();
        assertEquals("freeze\nthaw\n", Files.readString(calls));
    }

    @Slow
    @Test
    void a_failed_thaw_fails_the_command() throws Exception {
        BlockDevice guest = protect(hook("test $1 = freeze || { sleep 1; exit 1; }"));
        awaitProtected();
        String error = assertThrows(
                        QmpException.class,
                        () -> ask("hub-mark", "{'machine': 'vm1', 'name': 'cold', 'quiesce': true}"))
                .description();
        assertTrue(error.contains("may still be frozen") && error.contains("failed to thaw"), error);
        assertArrayEquals(content, read("vm1/V1@cold"));
        guest.close();
    }

    @Test
    @Slow
    void a_failback_survives_repeated_disconnects() throws Exception {
        BlockDevice guest = protect(null);
        awaitProtected();
        JsonNode _ = ask("hub-recover", "{'machine': 'vm1'}");
        try (RemoteDevice there = open("vm1/V1")) {
            change(there, 200);
            disk.cuts = true;
            JsonNode _ = ask("hub-return", "{'machine': 'vm1'}");
            soon().until(() -> isDenied(guest));
            for (int round = 0; round < 50; round++) {
                change(there, 20);
            }
        }
        soon().until(() -> !isDenied(guest));
        disk.cuts = false;
        ByteBuffer found = ByteBuffer.allocate(BYTES);
        guest.read(0, found);
        assertArrayEquals(content, found.array());
        awaitProtected();
        change(guest, 1);
        awaitReplica();
        guest.close();
    }

    @Slow
    @Test
    void no_recovery_point_lacks_a_disk_that_was_added() throws Exception {
        BlockDevice guest = protect(null);
        awaitProtected();
        Gate added = new Gate(new MemoryDevice(BYTES));
        BlockDevice second = agent.protect("V2", added, directory.resolve("log2"));
        byte[] written = content.clone();
        second.write(0, ByteBuffer.wrap(written), WriteFlag.NONE);
        change(guest, 1);
        soon().ignoreExceptionsInstanceOf(QmpException.class)
                .until(() -> ask("hub-mark", "{'machine': 'vm1', 'name': 'both'}") != null);
        assertArrayEquals(content, read("vm1/V1@both"));
        assertArrayEquals(written, read("vm1/V2@both"));
        second.close();
        guest.close();
    }

    @Test
    @Slow
    void an_agent_is_not_protected_while_its_hub_withholds_recovery_points() throws Exception {
        BlockDevice guest = protect(null);
        BlockDevice second = agent.protect("V2", new Gate(new MemoryDevice(BYTES)), directory.resolve("log2"));
        awaitReplica();
        agent.close();
        second.close();
        guest.close();

        try (BlockDevice _ = protect(null)) {
            soon().until(agent::progress, it -> it.state() != AgentStatus.State.AWAY && it.staleBytes() == 0);
            // The agent has received the acknowledgement of the first point before it sends the third.
            for (int point = 0; point < 3; point++) {
                assertThrows(QmpException.class, () -> ask("hub-mark", "{'machine': 'vm1', 'name': 'partial'}"));
            }
            assertEquals(AgentStatus.State.SYNCHRONISING, agent.progress().state());
            assertEquals(-1, agent.progress().behindMillis());
        }
    }

    @Test
    @Slow
    void a_declined_write_that_is_not_repeated_reaches_the_hub() throws Exception {
        try (BlockDevice guest = protect(null)) {
            awaitProtected();
            guest.write(0, ByteBuffer.wrap(content, 0, 512), WriteFlag.NONE);
            content[0]++;
            assertFalse(guest.writeNow(0, ByteBuffer.wrap(content, 0, 512)));
            awaitReplica();
        }
    }

    @Test
    @Slow
    void a_disk_that_ran_without_its_agent_is_compared() throws Exception {
        BlockDevice guest = protect(null);
        awaitProtected();
        change(guest, 50);
        guest.close();
        agent.close();
        change(disk, 500);
        BlockDevice again = protect(null);
        awaitReplica();
        again.close();
    }

    private static boolean isDenied(BlockDevice guest) throws IOException {
        try {
            guest.read(0, ByteBuffer.allocate(512));
            return false;
        } catch (BlockException e) {
            if (e.kind() != Kind.DENIED) {
                throw e;
            }
            return true;
        }
    }

    private void change(BlockDevice there, int times) throws IOException {
        for (int i = 0; i < times; i++) {
            int sector = random.nextInt(BYTES / 512);
            byte[] data = new byte[512];
            random.nextBytes(data);
            System.arraycopy(data, 0, content, sector * 512, 512);
            there.write(sector * 512L, ByteBuffer.wrap(data), WriteFlag.NONE);
        }
    }
}
