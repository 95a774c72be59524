package dev.lockstep.colo.secondary;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the secondary's failure cases (3 to 7) in QEMU's block replication document, with the outcomes specified
/// there.
class FailureCasesTest {
    private static final int SIZE = 4 << 20;
    private static final int CLUSTER = 64 << 10;

    @TempDir
    Path directory;

    private final FaultDevice disk = new FaultDevice(new Gate(new MemoryDevice(SIZE)));
    private final List<FaultDevice> actives = new CopyOnWriteArrayList<>();
    private ReplicaNode node;
    private BarePrimary primary;
    private RemoteDevice guest;

    @BeforeEach
    void start() throws Exception {
        Files.write(directory.resolve("S.raw"), new byte[SIZE]);
        Address monitor = Address.parse("unix:" + directory.resolve("monitor"));
        node = ReplicaNode.start(NodeOptions.builder("vm1", Disks.lone(directory.resolve("S.raw"), "raw"))
                .role(Role.SECONDARY)
                .mode(Mode.COLO)
                .buffers(Buffers.Directory.of(directory.resolve("buffers")))
                .bufferLimit(20L * CLUSTER)
                .listen(Address.parse("127.0.0.1:0"))
                .export(Address.parse("unix:" + directory.resolve("guest")))
                .monitor(monitor)
                .state(directory.resolve("state"))
                .heartbeatTimeout(Duration.ofSeconds(10))
                .onFullBuffers(OnFullBuffers.END)
                .diskDecorator(_ -> new Gate(disk))
                .bufferDecorator(stores -> (kind, length) -> faulty(kind, stores.create(kind, length)))
                .build());
        primary = new BarePrimary(NbdUri.parse(node.status().listen()), monitor, 1);
        primary.join(SyncMode.NONE, false);
        primary.write(1, 0, 4 * CLUSTER);
        primary.checkpoint();
        // The buffers of the join, of the checkpoint, and those prepared for the next checkpoint.
        await().until(() -> actives.size() == 3);
        guest = RemoteDevice.open(RemoteOptions.of(node.guestExports().getFirst()));
        assertNull(node.status().error());
    }

    @AfterEach
    void end() throws Exception {
        guest.close();
        primary.close();
        node.close();
    }

    @Test
    void case_3_a_write_whose_before_image_cannot_be_saved_is_rejected_and_reported() throws Exception {
        assertThrows(BlockException.class, () -> primary.write(2, 0, 30 * CLUSTER));
        awaitError();
        assertGuestReads(1, 0, 4 * CLUSTER);
        assertGuestReads(0, 4 * CLUSTER, 26 * CLUSTER);
        primary.crash();
        await().until(() -> node.status().state() == State.DEGRADED);
        node.failover(FailoverTo.CHECKPOINT, false);
        guest.flush();
        assertGuestReads(1, 0, 4 * CLUSTER);
    }

    @Test
    void case_4_an_error_of_the_disk_goes_to_the_primary_and_is_reported() {
        disk.add(Fault.error(Kind.IO).on(Operation.WRITE));
        assertThrows(BlockException.class, () -> primary.write(2, 0, 4096));
        awaitError();
        assertGuestReads(1, 0, 4 * CLUSTER);
    }

    @Test
    void case_5_an_active_buffer_error_affects_only_the_guest() throws Exception {
        FaultDevice.Rule rule = actives.get(1).add(Fault.error(Kind.IO).on(Operation.WRITE));
        assertThrows(BlockException.class, () -> guest.write(0, BarePrimary.filled(3, 4096), WriteFlag.NONE));
        assertNull(node.status().error());
        assertGuestReads(1, 0, 4 * CLUSTER);
        primary.write(2, 0, 4096);
        rule.remove();
        guest.write(0, BarePrimary.filled(3, 4096), WriteFlag.NONE);
        assertGuestReads(3, 0, 4096);
    }

    @Test
    void case_6_buffers_that_cannot_be_renewed_keep_the_old_checkpoint() throws Exception {
        Files.move(directory.resolve("buffers"), directory.resolve("aside"));
        Files.createFile(directory.resolve("buffers"));
        primary.write(2, 0, 4 * CLUSTER);
        primary.checkpoint();
        long epoch = node.status().epoch();
        primary.write(3, 0, CLUSTER);
        assertThrows(IOException.class, () -> primary.checkpoint());
        awaitError();
        assertEquals(epoch, node.status().epoch());
        assertGuestReads(2, 0, 4 * CLUSTER);
        primary.write(3, CLUSTER, CLUSTER);
        assertGuestReads(2, 0, 4 * CLUSTER);
        Files.delete(directory.resolve("buffers"));
        Files.move(directory.resolve("aside"), directory.resolve("buffers"));
        primary.checkpoint();
        assertGuestReads(3, 0, 2 * CLUSTER);
    }

    @Test
    void case_7_a_failed_commit_is_reported_and_retried_while_the_guest_keeps_reading() throws Exception {
        primary.write(2, 0, 2 * CLUSTER);
        guest.write(10 * CLUSTER, BarePrimary.filled(3, 4096), WriteFlag.NONE);
        primary.crash();
        await().until(() -> node.status().state() == State.DEGRADED);
        FaultDevice.Rule rule = disk.add(Fault.error(Kind.IO).on(Operation.WRITE));
        assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, false));
        awaitError();
        assertEquals(State.FAILING_OVER, node.status().state());
        assertEquals(Role.PRIMARY, node.status().role());
        assertGuestReads(1, 0, 4 * CLUSTER);
        assertGuestReads(3, 10 * CLUSTER, 4096);
        assertThrows(BlockException.class, () -> guest.write(CLUSTER, BarePrimary.filled(4, 512), WriteFlag.NONE));
        assertThrows(BlockException.class, () -> guest.flush());
        rule.remove();
        await().atMost(Duration.ofMinutes(1)).until(() -> node.status().state() == State.DEGRADED);
        assertNull(node.status().error());
        guest.write(CLUSTER, BarePrimary.filled(4, 512), WriteFlag.NONE);
        guest.flush();
        assertGuestReads(1, 0, CLUSTER);
        assertReads(disk, 4, CLUSTER, 512);
        assertReads(disk, 1, CLUSTER + 512, 3 * CLUSTER - 512);
        assertReads(disk, 3, 10 * CLUSTER, 4096);
    }

    @Test
    void a_checkpoint_is_served_even_if_the_disk_cannot_be_flushed() throws Exception {
        primary.write(2, 0, 2 * CLUSTER);
        primary.crash();
        await().until(() -> node.status().state() == State.DEGRADED);
        FaultDevice.Rule rule = disk.add(Fault.error(Kind.IO).on(Operation.FLUSH));
        assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, false));
        assertGuestReads(1, 0, 4 * CLUSTER);
        awaitError();
        rule.remove();
        await().atMost(Duration.ofMinutes(1)).until(() -> node.status().state() == State.DEGRADED);
        assertNull(node.status().error());
        guest.flush();
        assertReads(disk, 1, 0, 4 * CLUSTER);
    }

    @Test
    void a_failover_completes_on_a_writable_disk_whose_flushes_fail() throws Exception {
        primary.write(2, 0, 2 * CLUSTER);
        primary.crash();
        await().until(() -> node.status().state() == State.DEGRADED);
        FaultDevice.Rule full = disk.add(Fault.error(Kind.NO_SPACE).on(Operation.WRITE));
        assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, false));
        awaitError();
        FaultDevice.Rule rule = disk.add(Fault.error(Kind.IO).on(Operation.FLUSH));
        full.remove();
        await().atMost(Duration.ofMinutes(1)).until(() -> node.status().state() == State.DEGRADED);
        assertGuestReads(1, 0, 4 * CLUSTER);
        assertThrows(BlockException.class, () -> guest.flush());
        guest.write(0, BarePrimary.filled(3, 4096), WriteFlag.NONE);
        rule.remove();
        guest.flush();
        assertReads(disk, 3, 0, 4096);
    }

    private void awaitError() {
        await().untilAsserted(() -> assertNotNull(node.status().error()));
    }

    private void assertGuestReads(int value, long offset, int length) {
        assertReads(guest, value, offset, length);
    }

    private static void assertReads(BlockDevice device, int value, long offset, int length) {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        try {
            device.read(offset, bytes);
        } catch (BlockException e) {
            throw new AssertionError(e);
        }
        assertEquals(
                -1, bytes.flip().mismatch(BarePrimary.filled(value, length)), "the first byte that is not " + value);
    }

    /// Wraps active buffers so that failures can be injected.
    private BlockDevice faulty(String kind, BlockDevice store) {
        if (!kind.equals("active")) {
            return store;
        }
        FaultDevice device = new FaultDevice(new Gate(store));
        actives.add(device);
        return device;
    }
}
