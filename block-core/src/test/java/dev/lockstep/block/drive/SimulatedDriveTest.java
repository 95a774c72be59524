package dev.lockstep.block.drive;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import java.nio.ByteBuffer;
import java.util.HashSet;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.Test;

class SimulatedDriveTest extends BlockDeviceContract {
    private final SimulatedDrive drive = new SimulatedDrive("drive");

    @Override
    protected BlockDevice create(byte[] contents) throws BlockException {
        SimulatedFile file = drive.sparseFile(contents.length);
        fill(file, contents);
        return file;
    }

    @Override
    protected BlockDevice reopen(BlockDevice device) {
        drive.cutPower(new Random(1));
        return device;
    }

    private static void write(SimulatedFile file, long offset, int value) throws BlockException {
        file.write(offset, ByteBuffer.wrap(new byte[] {(byte) value}), WriteFlag.NONE);
    }

    @Test
    void only_holes_need_free_space() throws BlockException {
        SimulatedFile file = drive.sparseFile(4096);
        drive.setFreeBytes(512);
        write(file, 0, 1);
        write(file, 1, 2);
        write(drive.preallocatedFile(4096), 512, 1);
        assertKind(Kind.NO_SPACE, () -> write(file, 512, 1));
        file.discard(0, 512);
        write(file, 512, 1);
        assertEquals(512, file.allocatedBytes());
    }

    @Test
    void a_used_device_keeps_its_old_data_and_its_size() throws BlockException {
        SimulatedFile device = drive.usedDevice(4096);
        device.discard(0, 4096);
        assertEquals(SimulatedFile.STALE_BYTE, device.peek(4095, 1)[0]);
        assertKind(Kind.NO_SPACE, () -> device.grow(8192));
    }

    @Test
    void a_failed_flush_leaves_any_version_since_the_last_good_one() throws BlockException {
        Set<Integer> found = new HashSet<>();
        Random random = new Random(1);
        for (int round = 0; round < 30; round++) {
            SimulatedFile file = drive.sparseFile(512).open();
            write(file, 0, 1);
            file.flush();
            write(file, 0, 2);
            write(file, 0, 3);
            drive.set(Fault.FAILS_FLUSH);
            assertKind(Kind.IO, file::flush);
            drive.set(Fault.NONE);
            assertKind(Kind.IO, file::flush);
            drive.restart(random);
            assertKind(Kind.IO, () -> write(file, 0, 4));
            found.add((int) file.peek(0, 1)[0]);
        }
        assertEquals(Set.of(1, 2, 3), found);
    }
}
