package dev.lockstep.cluster.guest.libvirt;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.WriteFlag;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.Test;

class FirmwareVolumesTest {
    private final Random random = new Random(1);
    private final TearingDevice volume = new TearingDevice();

    /// Stores at most `limit` bytes of each write.
    private static final class TearingDevice implements BlockDevice {
        final byte[] content = new byte[FirmwareVolumes.TPM_VOLUME_BYTES];
        int limit = Integer.MAX_VALUE;
        int writes;

        @Override
        public long size() {
            return content.length;
        }

        @Override
        public void read(long offset, ByteBuffer target) {
            target.put(content, (int) offset, target.remaining());
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {
            writes++;
            source.get(content, (int) offset, Math.min(limit, source.remaining()));
        }
    }

    private byte[] bytes(int count) {
        byte[] bytes = new byte[count];
        random.nextBytes(bytes);
        return bytes;
    }

    @Test
    void a_torn_write_leaves_the_previous_tpm_state() throws IOException {
        assertEquals(Optional.empty(), FirmwareVolumes.readTpm(volume));
        for (int round = 0; round < 20; round++) {
            byte[] state = bytes(1 + random.nextInt(9000));
            volume.limit = Integer.MAX_VALUE;
            FirmwareVolumes.writeTpm(volume, state);
            assertArrayEquals(state, FirmwareVolumes.readTpm(volume).orElseThrow());
            volume.limit = random.nextInt(6000);
            FirmwareVolumes.writeTpm(volume, bytes(6000));
            assertArrayEquals(state, FirmwareVolumes.readTpm(volume).orElseThrow());
        }
    }

    @Test
    void unchanged_state_is_not_written() throws IOException {
        byte[] state = bytes(4096);
        FirmwareVolumes.writeTpm(volume, state);
        FirmwareVolumes.writeTpm(volume, state);
        FirmwareVolumes.writeNvram(volume, state);
        FirmwareVolumes.writeNvram(volume, state);
        assertEquals(2, volume.writes);
        assertArrayEquals(state, Arrays.copyOf(volume.content, state.length));
    }

    @Test
    void damage_is_an_error_and_not_a_new_tpm() throws IOException {
        FirmwareVolumes.writeTpm(volume, bytes(100));
        volume.content[50] ^= 1;
        assertThrows(IOException.class, () -> FirmwareVolumes.readTpm(volume));
    }

    @Test
    void a_file_that_a_power_failure_has_damaged_is_recognised() {
        byte[] file = ByteBuffer.allocate(100).put(0, (byte) 2).putInt(6, 100).array();
        assertTrue(FirmwareVolumes.isCompleteTpmState(file));
        assertFalse(FirmwareVolumes.isCompleteTpmState(Arrays.copyOf(file, 99)));
        assertFalse(FirmwareVolumes.isCompleteTpmState(new byte[100]));
        assertFalse(FirmwareVolumes.isCompleteTpmState(new byte[0]));
    }
}
