package dev.lockstep.block.encryption;

import static dev.lockstep.block.encryption.DiskEncryption.HEADER_BYTES;
import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksDevice;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

@Slow
class DiskEncryptionTest extends BlockDeviceContract {
    private static final String KEY = "0123456789abcdef0123456789abcdef";
    private static final int MIB = 1 << 20;

    private Gate stored = new Gate(new MemoryDevice(HEADER_BYTES + 4 * MIB));

    @Override
    protected BlockDevice create(byte[] contents) throws Exception {
        stored = new Gate(new MemoryDevice(HEADER_BYTES + contents.length));
        BlockDevice device = encryption(KEY).layer(stored);
        new Gate(device).write(0, ByteBuffer.wrap(contents), WriteFlag.NONE);
        return device;
    }

    @Override
    protected BlockDevice reopen(BlockDevice device) throws Exception {
        return encryption(KEY).layer(stored);
    }

    @Test
    void holes_read_as_zeroes_and_trims_free_space() throws Exception {
        Gate disk = new Gate(encryption(KEY).layer(stored));
        assertEquals(filled(0, 4 * MIB), read(disk, 0, 4 * MIB));
        disk.write(0, filled(7, 4 * MIB), WriteFlag.NONE);
        assertNotEquals(filled(7, MIB), read(stored, HEADER_BYTES, MIB));

        disk.discard(MIB, MIB);
        disk.zero(2 * MIB, MIB, WriteFlag.UNMAP);
        disk.zero(3 * MIB, MIB, WriteFlag.NONE);
        assertEquals(
                List.of(Extent.Kind.DATA, Extent.Kind.HOLE, Extent.Kind.DATA),
                disk.extents(0, 4 * MIB).stream().map(Extent::kind).toList());
        ByteBuffer expected = filled(0, 4 * MIB).put(0, filled(7, MIB).array());
        assertEquals(expected, read(disk, 0, 4 * MIB));
        assertEquals(expected, read(new Gate(LuksDevice.open(stored, KEY.getBytes(US_ASCII))), 0, 4 * MIB));
    }

    /// All connections share the device for block status, so its write would keep the volume in use on that host.
    @Test
    void block_status_writes_no_header() throws Exception {
        assertEquals(1, encryption(KEY).layer(stored).extents(0, 4 * MIB).size());
        assertEquals(filled(0, HEADER_BYTES), read(stored, 0, HEADER_BYTES));
    }

    @Test
    void a_wrong_or_missing_key_changes_nothing() throws Exception {
        new Gate(encryption(KEY).layer(stored)).write(0, filled(7, MIB), WriteFlag.NONE);
        ByteBuffer before = read(stored, 0, HEADER_BYTES + MIB);
        Gate disk = new Gate(encryption(KEY.replace('0', '1')).layer(stored));
        assertFails("is wrong", () -> disk.write(0, filled(8, 512), WriteFlag.NONE));
        assertFails("is wrong", () -> disk.zero(0, MIB, WriteFlag.UNMAP));
        assertFails("is wrong", () -> disk.discard(0, MIB));
        assertFails("is wrong", () -> read(disk, 0, 512));
        assertFalse(disk.writeNow(0, filled(8, 512)));
        assertFalse(disk.readNow(0, filled(0, 512)));
        assertFails("it is encrypted", () -> DiskEncryption.requirePlain(stored, "vm1"));
        assertEquals(before, read(stored, 0, HEADER_BYTES + MIB));
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 1024, MIB, HEADER_BYTES + 3 * MIB})
    void a_disk_with_data_gets_no_header(int offset) throws Exception {
        stored.write(offset, filled(7, 1), WriteFlag.NONE);
        ByteBuffer before = read(stored, 0, HEADER_BYTES);
        assertFails("it has data", () -> encryption(KEY).unlock(stored));
        assertEquals(before, read(stored, 0, HEADER_BYTES));
    }

    @Test
    void the_luks_volume_of_a_guest_is_data_even_with_the_same_key() throws Exception {
        LuksVolume _ = LuksVolume.create(stored, 0, key(KEY).slot());
        DiskEncryption.requirePlain(stored, "vm1");
        assertFails("it has data", () -> encryption(KEY).unlock(stored));
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 1, 2})
    void an_interrupted_header_is_written_again(int completeWrites) throws Exception {
        AtomicInteger left = new AtomicInteger(completeWrites);
        Gate failing = new Gate(new BlockDevice() {
            @Override
            public long size() {
                return stored.size();
            }

            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                stored.read(offset, target);
            }

            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                if (left.getAndDecrement() > 0) {
                    stored.write(offset, source, flags);
                    return;
                }
                stored.write(offset, source.slice(0, source.remaining() / 2 & -512), flags);
                throw new BlockException(BlockException.Kind.IO, "power cut");
            }
        });
        assertFails("power cut", () -> encryption(KEY).unlock(failing));
        new Gate(encryption(KEY).layer(stored)).write(0, filled(7, 512), WriteFlag.NONE);
        assertEquals(filled(7, 512), read(new Gate(encryption(KEY).layer(stored)), 0, 512));
    }

    private static void assertFails(String cause, Executable request) {
        String message =
                String.valueOf(assertThrows(BlockException.class, request).getMessage());
        assertTrue(message.contains(cause), message);
    }

    private static EncryptionKey key(String text) throws IOException {
        return new EncryptionKey(text.getBytes(US_ASCII), "vm1.key");
    }

    private static DiskEncryption encryption(String key) throws IOException {
        return new DiskEncryption("vm1", key(key));
    }

    private static ByteBuffer filled(int value, int length) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }

    private static ByteBuffer read(Gate disk, long offset, int length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        disk.read(offset, bytes);
        return bytes.flip();
    }
}
