package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import java.nio.ByteBuffer;
import org.junit.jupiter.api.Test;

/// Tests that no change grows a qcow2 image beyond the limits within which it can be reopened.
class GrowthLimitsTest {
    private static final long TIB = 1L << 40;

    private final Gate file = new Gate(new RecordingDevice(new byte[0]));

    private Qcow2Device open() throws BlockException {
        return Qcow2Device.open(file, null, null, Qcow2Options.DEFAULTS, false);
    }

    @Test
    void changes_beyond_the_limits_of_the_format_are_rejected() throws BlockException {
        Qcow2Creator.create(file, null, CreateOptions.of(TIB));
        try (Qcow2Device disk = open()) {
            disk.bitmaps().add("fine", 512, true);
            assertThrows(BlockException.class, () -> disk.resize(4 * TIB));
            assertThrows(BlockException.class, () -> disk.changeBacking("a".repeat(1024), "raw"));
        }
        try (Qcow2Device disk = open()) {
            assertEquals(TIB, disk.size());
            assertNull(disk.header().backingFile());
            disk.bitmaps().remove("fine");
            disk.resize(4 * TIB);
        }
    }

    @Test
    void an_image_whose_bitmaps_could_exceed_the_memory_limit_stays_writable() throws BlockException {
        Qcow2Creator.create(file, null, CreateOptions.of(TIB));
        try (Qcow2Device disk = open()) {
            for (int number = 0; number < 9; number++) {
                disk.bitmaps().add("b" + number, 65536, true);
            }
            disk.resize(64 * TIB);
        }
        try (Qcow2Device disk = open()) {
            disk.write(63 * TIB, ByteBuffer.allocate(512), WriteFlag.NONE);
            assertThrows(BlockException.class, () -> disk.bitmaps().add("more", 65536, true));
            assertEquals(1, disk.bitmaps().existing("b8").bits().count());
        }
    }
}
