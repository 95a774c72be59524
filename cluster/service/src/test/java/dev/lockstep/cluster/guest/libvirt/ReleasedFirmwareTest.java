package dev.lockstep.cluster.guest.libvirt;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.HexFormat;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// Reads the volume of a TPM as 0.2.0-beta4 wrote it. The volume of UEFI variables has no format of its own.
class ReleasedFirmwareTest {
    @Test
    void the_newer_slot_of_a_released_volume_is_read() throws IOException {
        try (BlockDevice volume = new MemoryDevice(1 << 20)) {
            write(volume, 0, "08d77d8b4c53544d0000000000000000000000056f6c646572");
            assertEquals("older", new String(FirmwareVolumes.readTpm(volume).orElseThrow(), US_ASCII));
            write(volume, 512 << 10, "4a1d1d254c53544d0000000000000001000000056e65776572");
            assertEquals("newer", new String(FirmwareVolumes.readTpm(volume).orElseThrow(), US_ASCII));
        }
    }

    private static void write(BlockDevice volume, long offset, String hex) throws IOException {
        volume.write(offset, ByteBuffer.wrap(HexFormat.of().parseHex(hex)), Set.of());
    }
}
