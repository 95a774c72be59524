package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import java.io.BufferedReader;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests which writes a pair keeps, and which guest may write, after a failure and commands without options.
@Slow
class FailoverDefaultsTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final Map<String, ReplicaNode> nodes = new HashMap<>();
    private UnaryOperator<NodeOptions.Builder> options = it -> it;

    @AfterEach
    void crashAll() throws IOException {
        for (ReplicaNode node : nodes.values()) {
            node.crash();
        }
    }

    @ParameterizedTest
    @EnumSource
    void a_failover_keeps_the_latest_write_if_no_second_guest_has_run(Mode mode) throws Exception {
        options = it -> (mode == Mode.SYNC ? it : it.mode(mode)).buffers(new Buffers.Ram());
        startPair();
        assertEquals(mode, health("b").mode());
        write("a", 1, 0);
        assertEquals("latest", failOver());
        assertEquals(1, read("b", 0));
    }

    @Test
    void a_failover_for_a_second_guest_returns_when_buffers_in_memory_are_committed() throws Exception {
        options = it -> it.mode(Mode.COLO).buffers(new Buffers.Ram());
        startPair();
        node("a").checkpoint();
        write("a", 1, 0);
        write("b", 2, 4096);
        assertEquals("checkpoint", failOver());
        crash("b");
        start("b");
        assertEquals(0, read("b", 0));
        assertEquals(2, read("b", 4096));
    }

    @Test
    void a_reader_that_has_closed_the_secondarys_disk_is_no_second_guest() throws Exception {
        startColoPairWithWrite();
        openOnSecondary().close();
        awaitNoClientsOnSecondary();
        assertEquals("latest", failOver());
        assertEquals(1, read("b", 0));
    }

    @Test
    void a_second_guest_that_has_only_read_keeps_its_checkpoint() throws Exception {
        startColoPairWithWrite();
        try (RemoteDevice guest = openOnSecondary()) {
            assertEquals("checkpoint", failOver());
            assertEquals(0, read(guest, 0));
        }
    }

    @Test
    void a_second_guest_whose_connection_has_broken_keeps_its_checkpoint_after_another_reader() throws Exception {
        startColoPairWithWrite();
        try (RemoteDevice guest = openOnSecondary()) {
            guest.abort(new BlockException(BlockException.Kind.GONE, "reset"));
        }
        awaitNoClientsOnSecondary();
        openOnSecondary().close();
        awaitNoClientsOnSecondary();
        assertEquals("checkpoint", failOver());
        assertEquals(0, read("b", 0));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void overlapping_unflushed_writes_do_not_fail_a_client_that_outlives_the_primary(boolean zeroes) throws Exception {
        startPair();
        try (RemoteDevice client = open("b")) {
            write(client, 1, 0, 4096);
            if (zeroes) {
                client.zero(512, 512, WriteFlag.NONE);
            } else {
                write(client, 2, 512, 512);
            }
            crash("a");
            start("a");
            await().atMost(TIMEOUT).until(() -> isRunning("a") && isRunning("b"));
            assertEquals(1, read(client, 0));
            assertEquals(zeroes ? 0 : 2, read(client, 512));
            client.flush();
        }
    }

    @Test
    @NeedsPeers
    void a_deposed_qemu_stays_fenced_when_it_reconnects_and_the_owner_does_not() throws Exception {
        startPair();
        try (Qemu first = new Qemu("b")) {
            assertTrue(first.writes(1));
            restartSecondary();
            write("b", 2, 4096);
            assertTrue(first.writes(3), "it has reconnected, and shares its host's ownership");

            crash("b");
            node("a").goAlone();
            write("a", 4, 0);
            start("b");
            awaitPair();
            assertFalse(first.writes(5));
            restartSecondary();
            try (Qemu second = new Qemu("b")) {
                assertTrue(second.writes(6));
                assertFalse(first.writes(7));
            }
        }
        assertEquals(6, read("a", 0));
        await().atMost(TIMEOUT).until(() -> Files.notExists(directory.resolve("b.guest.vm1.writers")));
    }

    /// The resync is slow, so that the guest writes while no switchover is possible.
    @Test
    @NeedsPeers
    void the_primary_role_returns_to_a_qemu_that_has_outlived_its_node() throws Exception {
        options = it -> it.primaryFollowsWriter(true).resyncRate(256 << 10);
        startPair();
        try (Qemu guest = new Qemu("a")) {
            assertTrue(guest.writes(1));
            node("a").switchover();
            assertTrue(guest.writes(2));
            crash("a");
            node("b").goAlone();
            start("a");
            assertTrue(guest.writes(3));
            await().atMost(TIMEOUT).until(() -> node("a").status().role() == Role.PRIMARY);
            assertTrue(guest.writes(4));
        }
    }

    @Test
    void another_process_stays_fenced_after_a_broken_connection_until_it_closes_the_volume() throws Exception {
        startPair();
        try (RemoteDevice broken = open("a")) {
            write(broken, 1, 0, 512);
            write("b", 2, 0);
            assertThrows(BlockException.class, () -> write(broken, 3, 0, 512));
            broken.abort(new BlockException(BlockException.Kind.GONE, "reset"));
        }
        Path writers = directory.resolve("a.guest.vm1.writers");
        await().atMost(TIMEOUT).until(() -> Files.exists(writers));
        assertThrows(BlockException.class, () -> write("a", 4, 0));
        await().atMost(TIMEOUT).until(() -> Files.notExists(writers));
        write("a", 5, 0);
    }

    /// A qemu-io that keeps its disk open, and reconnects.
    private final class Qemu implements AutoCloseable {
        private final Process process;
        private final BufferedReader output;

        Qemu(String host) throws IOException {
            String image = "driver=nbd,export=vm1,reconnect-delay=60,server.type=unix,server.path=";
            process = new ProcessBuilder("qemu-io", "--image-opts", image + directory.resolve(host + ".guest"))
                    .redirectErrorStream(true)
                    .start();
            output = process.inputReader();
        }

        boolean writes(int value) throws IOException {
            process.outputWriter().write("write -f -P %d 0 4k\n".formatted(value));
            process.outputWriter().flush();
            String line;
            do {
                line = Objects.requireNonNull(output.readLine());
            } while (!line.contains("wrote") && !line.contains("not permitted") && !line.contains("failed"));
            return line.contains("wrote");
        }

        @Override
        public void close() throws IOException {
            process.outputWriter().close();
            process.onExit().join();
        }
    }

    private void startPair() throws Exception {
        for (String host : new String[] {"a", "b"}) {
            Files.write(directory.resolve(host + ".raw"), new byte[1 << 20]);
            start(host);
        }
        node("a").failover(node("a").defaultFailoverTarget(), false);
        awaitPair();
    }

    /// Leaves a write of the primary that no checkpoint has.
    private void startColoPairWithWrite() throws Exception {
        options = it -> it.mode(Mode.COLO).buffers(new Buffers.Ram());
        startPair();
        node("a").checkpoint();
        write("a", 1, 0);
    }

    /// Returns a client that the node has noticed.
    private RemoteDevice openOnSecondary() throws BlockException {
        RemoteDevice client = open("b");
        await().atMost(TIMEOUT).until(node("b").snapshots()::hasClients);
        return client;
    }

    private void awaitNoClientsOnSecondary() {
        await().atMost(TIMEOUT).until(() -> !node("b").snapshots().hasClients());
    }

    private void start(String host) throws Exception {
        String other = host.equals("a") ? "b" : "a";
        NodeOptions.Builder builder = NodeOptions.builder("vm1", Disks.lone(directory.resolve(host + ".raw"), "raw"))
                .export(socket(host, "guest"))
                .listen(socket(host, "target"))
                .monitor(socket(host, "monitor"))
                .peer(socket(other, "target"), socket(other, "monitor"))
                .heartbeatTimeout(Duration.ofSeconds(10));
        nodes.put(host, ReplicaNode.start(options.apply(builder).build()));
    }

    private void restartSecondary() throws Exception {
        crash("b");
        start("b");
        awaitPair();
    }

    /// Crashes the primary, promotes the secondary, and returns the target that it has chosen.
    private String failOver() throws Exception {
        crash("a");
        await().atMost(TIMEOUT).until(() -> node("b").status().state() == State.DEGRADED);
        return node("b").execute("colo-failover", Json.object()).path("to").asString();
    }

    private void crash(String host) throws IOException {
        Objects.requireNonNull(nodes.remove(host)).crash();
    }

    private void awaitPair() {
        await().atMost(TIMEOUT).until(() -> isRunning("a") && isRunning("b"));
        assertEquals(Role.PRIMARY, node("a").status().role());
    }

    private boolean isRunning(String host) {
        return node(host).status().state() == State.RUNNING;
    }

    private ReplicaNode node(String host) {
        return Objects.requireNonNull(nodes.get(host));
    }

    private Status.Health health(String host) {
        return node(host).status().health();
    }

    private Address socket(String host, String name) {
        return new Address.Unix(directory.resolve(host + "." + name));
    }

    private RemoteDevice open(String host) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(node(host).guestExports().getFirst()));
    }

    private void write(String host, int value, long offset) throws BlockException {
        try (RemoteDevice client = open(host)) {
            write(client, value, offset, 512);
            client.flush();
        }
    }

    private static void write(BlockDevice client, int value, long offset, int length) throws BlockException {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        client.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
    }

    private int read(String host, long offset) throws BlockException {
        try (RemoteDevice client = open(host)) {
            return read(client, offset);
        }
    }

    private static int read(BlockDevice client, long offset) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(512);
        client.read(offset, bytes);
        return bytes.get(0);
    }
}
