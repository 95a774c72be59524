package dev.lockstep.colo.secondary;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.concat.Concatenation;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;
import dev.lockstep.colo.disk.GuestGate;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Standing;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.zip.ZipEntry;
import java.util.zip.ZipInputStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests a secondary's device stack with durable buffers in real files.
class DurableBuffersTest implements SecondaryStack.Listener {
    private static final int KIB = 1024;
    private static final int MIB = 1 << 20;
    private static final Identity FIRST = CrashingHost.checkpoint(1);

    @TempDir
    Path directory;

    private volatile boolean targetFailed;

    @Override
    public void guestWrites() {}

    @Override
    public void targetFailed(BlockException cause) {
        targetFailed = true;
    }

    @Override
    public void buffersFilling(long bufferedBytes, long limitBytes) {}

    /// The fixture is from a secondary of release 0.2.0-beta1 that was killed. Its checkpoint was all ones.
    /// The primary had since written twos to 128 KiB at 4 KiB, and its own guest threes at 64 and 512 KiB.
    @Test
    void released_buffers_open_and_are_replaced_at_the_next_checkpoint() throws Exception {
        Identity checkpoint = unpackReleasedBuffers();
        byte[] guestSees = filled(MIB, 1);
        Arrays.fill(guestSees, 64 * KIB, 68 * KIB, (byte) 3);
        Arrays.fill(guestSees, 512 * KIB, 516 * KIB, (byte) 3);
        try (FileDevice disk = FileDevice.open(FileOptions.of(directory.resolve("S.raw")))) {
            try (SecondaryStack stack = restart(disk, checkpoint)) {
                write(stack.openTarget(true), 800 * KIB, 4 * KIB, 4);
            }
            byte[] latest = DiskModel.read(disk, 0, MIB);
            assertEquals(2, latest[4 * KIB]);
            Identity next = checkpoint.at(checkpoint.epoch() + 1);
            try (SecondaryStack stack = restart(disk, checkpoint)) {
                assertArrayEquals(guestSees, DiskModel.read(stack.guest().gate(), 0, MIB));
                assertArrayEquals(
                        filled(MIB, 1), DiskModel.read(stack.requireBuffers().hiddenView(), 0, MIB));
                Gate target = stack.openTarget(true);
                checkpoint(stack, next);
                write(target, 0, MIB, 5);
                await().until(() -> !Files.exists(directory.resolve("a.hidden.data"))
                        && !Files.exists(directory.resolve("b.hidden.data")));
            }
            try (SecondaryStack stack = restart(disk, next)) {
                rollBack(stack);
            }
            assertArrayEquals(latest, DiskModel.read(disk, 0, MIB));
        }
    }

    @Test
    void a_failover_to_the_checkpoint_commits_released_buffers() throws Exception {
        Identity checkpoint = unpackReleasedBuffers();
        try (FileDevice disk = FileDevice.open(FileOptions.of(directory.resolve("S.raw")));
                SecondaryStack stack = restart(disk, checkpoint)) {
            byte[] guestSees = DiskModel.read(stack.guest().gate(), 0, MIB);
            rollBack(stack);
            assertArrayEquals(guestSees, DiskModel.read(disk, 0, MIB));
        }
    }

    @Test
    void disks_of_more_than_16_tib_work_and_a_discard_of_holes_is_rolled_back_as_holes() throws Exception {
        long half = 9L << 40;
        try (FileDevice first = FileDevice.create(FileOptions.of(directory.resolve("first")), half);
                FileDevice second = FileDevice.create(FileOptions.of(directory.resolve("second")), half)) {
            BlockDevice disk = new Concatenation(List.of(new Gate(first), new Gate(second)));
            long last = 2 * half - 4 * KIB;
            try (SecondaryStack stack = new SecondaryStack(
                    new Gate(disk),
                    new GuestGate(disk),
                    BufferSource.of(BufferStore.inDirectory(directory)),
                    MIB,
                    this,
                    it -> it)) {
                stack.requireBuffers().begin(FIRST);
                write(stack.guest().gate(), last, 4 * KIB, 6);
                assertArrayEquals(
                        filled(4 * KIB, 6), DiskModel.read(stack.guest().gate(), last, 4 * KIB));
            }
            try (SecondaryStack stack = begin(disk)) {
                write(stack.guest().gate(), last, 4 * KIB, 7);
                stack.openTarget(true).zero(0, 8L << 30, WriteFlag.UNMAP);
                assertEquals(
                        Layers.CLUSTER_BYTES + 4 * KIB, stack.requireBuffers().bufferedBytes());
            }
            try (SecondaryStack stack = restart(disk, FIRST)) {
                rollBack(stack);
            }
            assertArrayEquals(filled(4 * KIB, 7), DiskModel.read(disk, last, 4 * KIB));
            assertEquals(0, first.allocatedBytes());
        }
    }

    @Test
    void the_three_views_follow_writes_and_checkpoints() throws Exception {
        try (SecondaryStack stack = begin(new MemoryDevice(MIB))) {
            Gate target = stack.openTarget(true);
            List<BlockDevice> views = List.of(
                    target, stack.requireBuffers().hiddenView(), stack.guest().gate());
            write(stack.guest().gate(), 0, 512, 2);
            write(target, 0, 512, 1);
            assertFirstBytes(views, 1, 0, 2);
            checkpoint(stack, FIRST.at(2));
            write(target, 0, 512, 3);
            assertFirstBytes(views, 3, 1, 1);
            assertEquals(
                    Kind.READ_ONLY,
                    assertThrows(BlockException.class, () -> write(views.get(1), 0, 512, 4))
                            .kind());
        }
    }

    @Test
    void a_deferred_write_that_fails_is_reported_and_fails_flushes_and_checkpoints() throws Exception {
        FaultDevice disk = new FaultDevice(new Gate(new MemoryDevice(MIB)));
        try (SecondaryStack stack = begin(disk)) {
            Gate target = stack.openTarget(true);
            FaultDevice.Rule broken = disk.add(Fault.error(Kind.IO).on(Operation.WRITE));
            write(target, 0, 512, 1);
            await().until(() -> targetFailed);
            broken.remove();
            assertThrows(BlockException.class, target::flush);
            assertThrows(BlockException.class, () -> checkpoint(stack, FIRST.at(2)));
            stack.resume();
            stack.fence(stack.closeTarget("the session failed"));
            Gate next = stack.openTarget(true);
            write(next, 0, 512, 2);
            assertFirstBytes(List.of(next, stack.requireBuffers().hiddenView()), 2, 0);
        }
    }

    @Test
    void a_failover_does_not_pass_an_acknowledged_write_that_is_not_on_the_disk() throws Exception {
        FaultDevice disk = new FaultDevice(new Gate(new MemoryDevice(MIB)));
        FaultDevice slow = new FaultDevice(new Gate(disk));
        try (SecondaryStack stack = begin(slow)) {
            FaultDevice.Rule broken = disk.add(Fault.error(Kind.NO_SPACE).on(Operation.WRITE));
            FaultDevice.Rule hold = slow.add(Fault.hold().on(Operation.WRITE));
            write(stack.openTarget(true), 0, 512, 1);
            Gate session = stack.closeTarget("failover");
            hold.remove();
            assertThrows(BlockException.class, () -> stack.fence(session));
            broken.remove();
            stack.fence(session);
            assertFalse(targetFailed);
            assertFirstBytes(List.of(disk), 1);
        }
    }

    private SecondaryStack begin(BlockDevice disk) throws BlockException {
        SecondaryStack stack = new SecondaryStack(
                new Gate(disk),
                new GuestGate(disk),
                DurableBuffers.open(new BufferDirectory(directory, null, file -> file)),
                16 * MIB,
                this,
                it -> it);
        stack.requireBuffers().begin(FIRST);
        return stack;
    }

    @Test
    void a_second_node_cannot_use_the_same_directory() throws BlockException {
        try (BufferDirectory first = new BufferDirectory(directory, null, file -> file);
                BufferDirectory second = new BufferDirectory(directory, null, file -> file)) {
            BlockDevice _ = first.open("a.hidden.map");
            BlockException refusal = assertThrows(BlockException.class, () -> second.open("a.hidden.map"));
            assertTrue(String.valueOf(refusal.getMessage()).contains("its own --buffers"), refusal::toString);
        }
    }

    private SecondaryStack restart(BlockDevice disk, Identity checkpoint) throws BlockException {
        DurableBuffers buffers = DurableBuffers.open(new BufferDirectory(directory, null, file -> file));
        SecondaryStack stack =
                new SecondaryStack(new Gate(disk), new GuestGate(disk), buffers, 16 * MIB, this, it -> it);
        assertTrue(stack.requireBuffers().adopt(new DurableRecord(Standing.FOLLOWING, checkpoint, true, false)));
        stack.requireBuffers().prepare();
        return stack;
    }

    private static void checkpoint(SecondaryStack stack, Identity next) throws BlockException {
        stack.guest().hold();
        stack.drain(Optional.of(next));
        stack.swapBuffers();
        stack.resume();
    }

    private static void rollBack(SecondaryStack stack) throws BlockException {
        stack.guest().serve(stack.requireBuffers().beginCommit((_, _) -> fail()));
        stack.requireBuffers().commit((_, _) -> {});
        stack.requireBuffers().settle();
    }

    /// Returns the checkpoint of the set that holds data.
    private Identity unpackReleasedBuffers() throws IOException {
        try (ZipInputStream zip =
                new ZipInputStream(Objects.requireNonNull(getClass().getResourceAsStream("buffers-1e432fad.zip")))) {
            for (ZipEntry entry = zip.getNextEntry(); entry != null; entry = zip.getNextEntry()) {
                Files.copy(zip, directory.resolve(entry.getName()));
            }
        }
        try (FileDevice map = FileDevice.open(FileOptions.of(directory.resolve("a.hidden.map")))) {
            MapHeader.Name name = DurableStore.header(new Gate(map)).name();
            return Identity.first(new Nonce(name.high(), name.low())).at(name.number());
        }
    }

    private static void assertFirstBytes(List<BlockDevice> devices, int... expected) throws BlockException {
        for (int index = 0; index < expected.length; index++) {
            assertArrayEquals(
                    filled(512, expected[index]), DiskModel.read(devices.get(index), 0, 512), "device " + index);
        }
    }

    private static void write(BlockDevice device, long offset, int length, int value) throws BlockException {
        device.write(offset, ByteBuffer.wrap(filled(length, value)), WriteFlag.NONE);
    }

    private static byte[] filled(int length, int value) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        return bytes;
    }
}
