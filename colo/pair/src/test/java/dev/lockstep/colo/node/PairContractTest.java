package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.Closer;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;

/// Runs the contract of devices on the exports of a real pair, and then checks what each node has stored.
@Slow
@ParameterizedClass
@EnumSource
class PairContractTest extends BlockDeviceContract {
    enum Stack {
        SYNC_PRIMARY(Mode.SYNC),
        CHECKPOINT_PRIMARY(Mode.CHECKPOINT),
        /// Only a primary without a peer completes non-blocking writes.
        DEGRADED_PRIMARY(Mode.SYNC),
        COLO_SECONDARY(Mode.COLO);

        final Mode mode;

        Stack(Mode mode) {
            this.mode = mode;
        }
    }

    @TempDir(factory = MemoryTempDir.class)
    Path directory;

    @AutoClose
    private final Closer nodes = new Closer();

    private final Stack stack;
    private ReplicaNode primary;
    private ReplicaNode secondary;
    private byte[] original;

    PairContractTest(Stack stack) {
        this.stack = stack;
    }

    @Override
    protected int operations() {
        return 500;
    }

    @Override
    protected BlockDevice create(byte[] contents) throws Exception {
        original = contents.clone();
        NodeOptions.Builder options = options("secondary").role(Role.SECONDARY).listen(socket("target"));
        if (stack.mode != Mode.SYNC) {
            options.buffers(new Buffers.Durable(directory.resolve("buffers")));
        }
        secondary = nodes.add(ReplicaNode.start(options.build()));
        primary = nodes.add(ReplicaNode.start(options("primary")
                .role(Role.PRIMARY)
                .sync(SyncMode.NONE)
                .peer(socket("target"), socket("secondary.monitor"))
                .build()));
        awaitState(primary, State.RUNNING);
        if (stack == Stack.DEGRADED_PRIMARY) {
            primary.goAlone();
        }
        ReplicaNode serving = stack == Stack.COLO_SECONDARY ? secondary : primary;
        return RemoteDevice.open(RemoteOptions.of(serving.guestExports().getFirst()));
    }

    @Override
    protected void checkHealth(BlockDevice device) throws Exception {
        device.flush();
        byte[] seen = DiskModel.read(device, 0, size());
        if (stack == Stack.DEGRADED_PRIMARY) {
            await().atMost(Duration.ofMinutes(1)).ignoreExceptions().untilAsserted(() -> primary.resync(false));
            awaitState(primary, State.RUNNING);
        }
        assertArrayEquals(stack == Stack.COLO_SECONDARY ? original : seen, stored("primary"));
        assertArrayEquals(stored("primary"), stored("secondary"));
        if (stack.mode != Mode.SYNC) {
            primary.crash();
            secondary.failover(FailoverTo.CHECKPOINT, true);
            awaitState(secondary, State.DEGRADED);
            assertArrayEquals(stack == Stack.COLO_SECONDARY ? seen : original, stored("secondary"));
        }
    }

    private static void awaitState(ReplicaNode node, State state) {
        await().atMost(Duration.ofMinutes(1)).until(() -> node.status().state() == state);
    }

    private NodeOptions.Builder options(String host) throws IOException {
        return NodeOptions.builder("vm1", Disks.lone(Files.write(directory.resolve(host), original), "raw"))
                .mode(stack.mode)
                .state(directory.resolve(host + ".state"))
                .export(socket(host + ".guest"))
                .monitor(socket(host + ".monitor"))
                .heartbeatTimeout(Duration.ofSeconds(30));
    }

    private byte[] stored(String host) throws IOException {
        return Files.readAllBytes(directory.resolve(host));
    }

    private Address socket(String name) {
        return new Address.Unix(directory.resolve(name));
    }
}
