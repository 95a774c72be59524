package dev.lockstep.repagent.hub;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.TlsChannel;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.TestTls;
import dev.lockstep.repagent.hub.failover.FinalSync;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the hub's operations with a [FakeAgent].
class HubTest {
    private static final int BYTES = 3 * Protocol.CLUSTER_BYTES + 512;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    private Path directory;

    @SuppressWarnings("NullAway.Init")
    private Hub hub;

    private int machines;

    private final byte[] disk = filled(1, BYTES);

    @BeforeEach
    void start() throws IOException {
        start(agents(), TestTls.NONE);
    }

    private void start(Address listen, TestTls tls) throws IOException {
        hub = Hub.start(
                new HubOptions(
                        directory.resolve("replicas"),
                        Duration.ofDays(1),
                        Long.MAX_VALUE,
                        listen,
                        Address.loopback(),
                        new Address.Unix(directory.resolve("monitor")),
                        tls,
                        Protocol.DEFAULT_MAX_LAG),
                new Hub.OwnUserOnly(false, false));
    }

    @AfterEach
    void stop() throws IOException {
        hub.close();
    }

    private Address agents() {
        return new Address.Unix(directory.resolve("agents"));
    }

    /// Connects an agent and waits for the first sync.
    private FakeAgent protectedAgent() throws IOException {
        FakeAgent agent = FakeAgent.connect(agents(), "vm1", FakeAgent.NO_ID, false, disk, new byte[512]);
        await().atMost(TIMEOUT).until(agent::isInSync);
        return agent;
    }

    /// Sends points until one is stored. The first ones may arrive before the hub's initial comparison.
    private void reach(FakeAgent agent, Instant time) {
        await().atMost(TIMEOUT).until(() -> {
            agent.point(time, "");
            return hub.known("vm1").points().stream()
                    .anyMatch(point -> point.time().getEpochSecond() == time.getEpochSecond());
        });
    }

    private byte[] read(String export) throws IOException {
        try (RemoteDevice remote = open(export)) {
            ByteBuffer bytes = ByteBuffer.allocate((int) remote.size());
            remote.read(0, bytes);
            return bytes.array();
        }
    }

    private RemoteDevice open(String export) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(new NbdUri(hub.exportAddress(), export)));
    }

    private static byte[] filled(int value, int length) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        return bytes;
    }

    private static Instant second(int ago) {
        return Instant.now().truncatedTo(ChronoUnit.SECONDS).minusSeconds(ago);
    }

    /// The connection of an agent can outlast the listener.
    @Test
    void a_closed_hub_opens_no_machine() throws IOException {
        hub.close();

        assertThrows(IOException.class, () -> hub.machine("late"));
        assertFalse(Files.exists(directory.resolve("replicas/late")));
    }

    @Test
    void the_point_before_a_blank_disk_of_a_released_agent_is_kept() throws Exception {
        UUID generation;
        try (FakeAgent agent = protectedAgent()) {
            reach(agent, second(30));
            generation = agent.generation();
        }
        try (FakeAgent agent = FakeAgent.connect(agents(), "vm1", generation, true, new byte[BYTES], new byte[512])) {
            await().atMost(TIMEOUT).until(agent::isInSync);
            reach(agent, second(20));
            assertTrue(hub.known("vm1")
                    .kept()
                    .isKept(hub.known("vm1").catalog().find(second(25).toString())));
        }
    }

    @Test
    void a_point_that_arrives_after_its_request_has_failed_leaves_the_name_free() throws Exception {
        try (FakeAgent agent = protectedAgent()) {
            reach(agent, second(30));
            agent.write(0, 0, filled(2, 512));
            agent.point(second(20), "late");
            agent.write(0, 0, filled(3, 512));
            reach(agent, second(10));

            assertThrows(IOException.class, () -> read("vm1/V0@late"));
            StartPoint _ = hub.known("vm1").mark("late", false);
            assertArrayEquals(disk, read("vm1/V0@late"));
        }
    }

    @Test
    void every_recovery_point_can_be_read_while_replication_continues() throws Exception {
        try (FakeAgent agent = protectedAgent()) {
            reach(agent, second(30));
            agent.write(0, 4096, filled(2, 8192));
            reach(agent, second(20));
            byte[] then = disk.clone();
            agent.write(0, 0, filled(3, 512));
            await().atMost(TIMEOUT).until(() -> agent.acknowledged() == agent.sequence());

            assertArrayEquals(filled(1, BYTES), read("vm1/V0@" + second(25)));
            assertArrayEquals(then, read("vm1/V0@" + second(19)));
            assertArrayEquals(then, read("vm1/V0"));
            assertArrayEquals(new byte[512], read("vm1/V1"));
            assertThrows(IOException.class, () -> read("vm1/V2"));
            assertTrue(assertThrows(IOException.class, () -> read("vm1/V0@" + second(90)))
                    .toString()
                    .contains("the oldest recovery point is from"));
        }
    }

    /// An agent that is stopping waits until every sequence number is acknowledged.
    @Test
    void the_number_of_a_failed_write_is_confirmed_too() throws Exception {
        try (FakeAgent agent = protectedAgent()) {
            agent.fail(0);
            await().atMost(TIMEOUT).until(() -> agent.acknowledged() == agent.sequence());
        }
    }

    @Test
    void only_differing_clusters_are_sent_after_a_reconnect() throws Exception {
        FakeAgent first = protectedAgent();
        reach(first, second(10));
        first.close();
        try (FakeAgent again = FakeAgent.connect(agents(), "vm1", first.generation(), false, disk, new byte[512])) {
            assertEquals(first.generation(), again.generation());
            again.write(0, 512, filled(4, 512));
            reach(again, second(5));
            assertEquals(0, again.readBytes());
        }
        disk[BYTES - 1] = 9;
        try (FakeAgent crashed = FakeAgent.connect(agents(), "vm1", first.generation(), true, disk, new byte[512])) {
            await().atMost(TIMEOUT).until(crashed::isInSync);
            reach(crashed, second(1));
            assertEquals(512, crashed.readBytes());
        }
        assertArrayEquals(disk, read("vm1/V0"));
    }

    @Test
    void a_removed_disk_does_not_block_the_resync_of_the_others() throws Exception {
        FakeAgent both = protectedAgent();
        reach(both, second(9));
        both.write(0, 0, filled(4, 512));
        both.write(1, 0, filled(5, 512));
        reach(both, second(5));
        both.close();
        disk[BYTES - 1] = 9;
        try (FakeAgent one = FakeAgent.connect(agents(), "vm1", both.generation(), true, disk)) {
            await().atMost(TIMEOUT).until(one::isInSync);
            assertNull(one.refusal());
        }
        hub.known("vm1").failover().recover(null, false, new FinalSync.Requester() {});
        hub.known("vm1").failover().startFailback(false, false, false);
        try (FakeAgent one = FakeAgent.connect(agents(), "vm1", both.generation(), false, disk)) {
            await().atMost(TIMEOUT).until(() -> String.valueOf(one.refusal()).contains("volume V1 is missing"));
        }
    }

    @Test
    void a_stop_reports_a_failed_flush_and_stores_the_other_recovered_disk() throws Exception {
        try (FakeAgent agent = protectedAgent()) {
            reach(agent, second(5));
        }
        hub.known("vm1").failover().recover(null, false, new FinalSync.Requester() {});
        Path map = directory.resolve("replicas/vm1/V0.recovered.map");
        for (String volume : List.of("vm1/V0", "vm1/V1")) {
            try (RemoteDevice recovered = open(volume)) {
                recovered.write(0, ByteBuffer.wrap(filled(7, 512)), WriteFlag.NONE);
            }
        }
        failWrites(map);

        String error = assertThrows(IOException.class, hub::close).toString();

        assertTrue(error.contains("V0.recovered"), error);
        start();
        assertArrayEquals(filled(7, 512), read("vm1/V1"));
    }

    /// Replaces this process's descriptors of a file with those of `/dev/full`.
    private static void failWrites(Path file) throws IOException {
        Path full = Path.of("/dev/full");
        try (var _ = Files.newOutputStream(full)) {
            for (int descriptor : descriptors(file.toRealPath())) {
                assertEquals(descriptor, Libc.call("dup2", descriptors(full).getFirst(), descriptor));
            }
        }
    }

    private static List<Integer> descriptors(Path file) throws IOException {
        List<Integer> found = new ArrayList<>();
        try (var links = Files.newDirectoryStream(Path.of("/proc/self/fd"))) {
            for (Path link : links) {
                try {
                    if (Files.readSymbolicLink(link).equals(file)) {
                        found.add(Integer.valueOf(String.valueOf(link.getFileName())));
                    }
                } catch (NoSuchFileException _) {
                    // Another thread has closed it.
                }
            }
        }
        return found;
    }

    @Test
    void a_recovery_test_discards_its_writes() throws Exception {
        try (FakeAgent agent = protectedAgent()) {
            reach(agent, second(5));
            hub.known("vm1").test(null);
            try (RemoteDevice tried = open("vm1/V0@test")) {
                tried.write(0, ByteBuffer.wrap(filled(7, 512)), WriteFlag.NONE);
                agent.write(0, 0, filled(8, 4096));
                reach(agent, second(0));
                ByteBuffer found = ByteBuffer.allocate(4096);
                tried.read(0, found);
                byte[] expected = filled(1, 4096);
                Arrays.fill(expected, 0, 512, (byte) 7);
                assertArrayEquals(expected, found.array());
            }
            assertTrue(hub.known("vm1").endTest());
            assertFalse(hub.known("vm1").endTest());
            assertThrows(IOException.class, () -> read("vm1/V0@test"));
            assertArrayEquals(disk, read("vm1/V0@" + second(-1)));
        }
    }

    @Test
    void a_recovered_machine_is_writable_and_its_agent_is_rejected() throws Exception {
        FakeAgent agent = protectedAgent();
        reach(agent, second(5));
        byte[] then = disk.clone();
        agent.write(0, 0, filled(8, 4096));
        reach(agent, second(2));
        hub.known("vm1").failover().recover(second(4).toString(), false, new FinalSync.Requester() {});
        assertEquals("recovered", hub.known("vm1").status().state());
        try (RemoteDevice recovered = open("vm1/V0")) {
            recovered.write(512, ByteBuffer.wrap(filled(7, 512)), WriteFlag.DURABLE);
        }
        Arrays.fill(then, 512, 1024, (byte) 7);
        assertArrayEquals(then, read("vm1/V0"));
        assertTrue(assertThrows(
                        IOException.class, () -> FakeAgent.connect(agents(), "vm1", agent.generation(), false, disk))
                .toString()
                .contains("vm1 was recovered at the hub"));
        hub.close();
        start();
        assertArrayEquals(then, read("vm1/V0"));
        agent.close();
    }

    @Test
    @Slow
    void a_failback_sends_only_differing_clusters() throws Exception {
        FakeAgent agent = protectedAgent();
        reach(agent, second(5));
        agent.write(0, 0, filled(8, 4096));
        reach(agent, second(2));
        hub.known("vm1").failover().recover(second(4).toString(), false, new FinalSync.Requester() {});
        RemoteDevice recovered = open("vm1/V0");
        recovered.write(BYTES - 512, ByteBuffer.wrap(filled(7, 512)), WriteFlag.NONE);
        hub.known("vm1").failover().startFailback(false, false, false);
        byte[] expected = filled(1, BYTES);
        Arrays.fill(expected, BYTES - 512, BYTES, (byte) 7);
        try (FakeAgent returning = FakeAgent.connect(agents(), "vm1", agent.generation(), false, disk, new byte[512])) {
            await().atMost(TIMEOUT).untilAsserted(() -> assertArrayEquals(expected, disk));
            assertTrue(returning.writtenBytes() < 2 * Protocol.CLUSTER_BYTES);
            recovered.write(65536, ByteBuffer.wrap(filled(6, 512)), WriteFlag.NONE);
            Arrays.fill(expected, 65536, 65536 + 512, (byte) 6);
            recovered.close();
            await().atMost(TIMEOUT).until(() -> returning.handover() != null);
            assertArrayEquals(expected, disk);
            try (FakeAgent handover = FakeAgent.connect(
                    agents(), "vm1", Objects.requireNonNull(returning.handover()), false, disk, new byte[512])) {
                assertEquals(returning.handover(), handover.generation());
                assertArrayEquals(expected, read("vm1/V0"));
                handover.write(0, 0, filled(5, 512));
                reach(handover, second(-1));
                assertArrayEquals(disk, read("vm1/V0@" + second(-1)));
            }
        }
    }

    @Test
    void an_unfinished_failback_from_another_hub_is_rejected() {
        IOException refused = assertThrows(
                IOException.class, () -> FakeAgent.connect(agents(), "vm9", Protocol.RETURNING, false, disk));
        assertTrue(refused.toString().contains("Connect the agent to that hub"), refused.toString());
    }

    @Test
    void a_named_recovery_point_can_be_read() throws Exception {
        try (FakeAgent agent = protectedAgent()) {
            hub.known("vm1").mark("before-upgrade", false);
            byte[] then = disk.clone();
            agent.write(0, 0, filled(8, 4096));
            reach(agent, second(-1));
            assertArrayEquals(then, read("vm1/V0@before-upgrade"));
            assertEquals("protected", hub.known("vm1").status().state());
        }
    }

    @Slow
    @Test
    void an_agent_without_the_key_is_rejected() throws Exception {
        hub.close();
        Path keys = Files.writeString(directory.resolve("keys"), "qemu:00112233445566778899aabbccddeeff");
        TestTls tls = TestTls.preSharedKeys(keys, "qemu");
        start(Address.loopback(), tls);
        ClientTls client = Objects.requireNonNull(tls.client(hub.agentAddress()));
        try (SocketChannel socket = Dialer.DEFAULT.connect(hub.agentAddress(), TIMEOUT)) {
            MessageChannel agent = new MessageChannel(
                    TlsChannel.handshake(socket, client.credentials().newEngine("127.0.0.1")));
            agent.write(new Message.Hello(1, FakeAgent.NO_ID, 0, "no name", 0));
            agent.flush();
            assertTrue(agent.read().toString().contains("invalid machine name 'no name'"));
        }
        try (SocketChannel socket = Dialer.DEFAULT.connect(hub.agentAddress(), TIMEOUT)) {
            MessageChannel agent = new MessageChannel(socket);
            agent.write(new Message.Hello(1, FakeAgent.NO_ID, 0, "vm1", 0));
            agent.flush();
            assertThrows(IOException.class, agent::read);
        }
        assertThrows(IOException.class, () -> hub.known("vm1"));
    }

    @Test
    void an_invalid_message_is_rejected_with_a_reason() throws Exception {
        assertRefused(new Message.ProtectedWrite(9, 0, 1, 0, 1000, Message.NOTHING), "no volume 9");
        assertRefused(new Message.ProtectedWrite(0, BYTES / 512, 1, 0, 1000, Message.NOTHING), "beyond the end of V0");
        assertRefused(new Message.ProtectedWrite(0, 0, 1, 0, 0, Message.NOTHING), "number 0 came after");
        assertRefused(new Message.RemoteIoRes(1 << 20, 0, 0, 1000, Message.NOTHING), "no request");
    }

    private void assertRefused(Message wrong, String reason) throws IOException {
        try (FakeAgent agent = FakeAgent.connect(agents(), "vm" + ++machines, FakeAgent.NO_ID, false, disk)) {
            await().atMost(TIMEOUT).until(agent::isInSync);
            agent.send(wrong);
            await().atMost(TIMEOUT).until(() -> String.valueOf(agent.refusal()).contains(reason));
        }
    }
}
