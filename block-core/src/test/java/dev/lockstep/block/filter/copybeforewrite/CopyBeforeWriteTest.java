package dev.lockstep.block.filter.copybeforewrite;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import java.nio.ByteBuffer;
import java.util.Objects;
import java.util.Random;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;

class CopyBeforeWriteTest extends BlockDeviceContract {
    private static final int CLUSTER = 64 << 10;

    private byte @Nullable [] original;
    private @Nullable BufferOverlay before;

    @Override
    protected BlockDevice create(byte[] contents) throws Exception {
        Gate disk = new Gate(new MemoryDevice(contents.length));
        fill(disk, contents);
        MemoryDevice store = new MemoryDevice(contents.length);
        original = contents.clone();
        before = new BufferOverlay("before", disk, store, CLUSTER, ByteBudget.unlimited());
        return new CopyBeforeWrite(disk, before);
    }

    /// Checks that the overlay still shows the disk's original contents.
    @Override
    protected void checkHealth(BlockDevice device) throws Exception {
        byte[] found = DiskModel.read(Objects.requireNonNull(before), 0, size());
        assertArrayEquals(Objects.requireNonNull(original), found);
    }

    @Test
    void only_the_first_write_of_a_cluster_has_to_wait_for_a_copy() throws Exception {

        Gate gate = new Gate(create(randomBytes(new Random(1), 4 * CLUSTER)));
        BufferOverlay overlay = Objects.requireNonNull(before);
        assertFalse(gate.writeNow(CLUSTER, ByteBuffer.allocate(4096)));
        gate.write(CLUSTER, ByteBuffer.allocate(4096), WriteFlag.NONE);
        assertEquals(CLUSTER, overlay.heldBytes());
        assertTrue(gate.writeNow(CLUSTER + 8192, ByteBuffer.allocate(4096)));
        assertFalse(gate.writeNow(2 * CLUSTER - 1, ByteBuffer.allocate(2)));
    }

    @Test
    void a_write_is_rejected_if_its_before_image_cannot_be_saved() throws Exception {
        byte[] contents = randomBytes(new Random(2), 4 * CLUSTER);
        Gate disk = new Gate(new MemoryDevice(contents.length));
        fill(disk, contents);
        FaultDevice store = new FaultDevice(new Gate(new MemoryDevice(contents.length)));
        store.add(Fault.error(Kind.IO).on(Operation.WRITE).in(CLUSTER, 1));
        BufferOverlay overlay =
                new BufferOverlay("before", disk, store, CLUSTER, new ByteBudget(3 * CLUSTER, () -> {}));
        CopyBeforeWrite filter = new CopyBeforeWrite(disk, overlay);
        Gate gate = new Gate(filter);
        assertKind(Kind.IO, () -> gate.write(CLUSTER - 1, ByteBuffer.allocate(2), WriteFlag.NONE));
        assertKind(Kind.IO, () -> gate.zero(0, 3 * CLUSTER, WriteFlag.NONE));
        BlockException refusal = assertThrows(BlockException.class, () -> gate.discard(0, 4 * CLUSTER));
        assertEquals(Kind.NO_SPACE, refusal.kind());
        assertTrue(refusal.toString().contains("262144 bytes"));
        assertArrayEquals(contents, DiskModel.read(disk, 0, contents.length));
        assertArrayEquals(contents, DiskModel.read(overlay, 0, contents.length));
    }
}
