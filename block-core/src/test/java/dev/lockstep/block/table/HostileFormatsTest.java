package dev.lockstep.block.table;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.DiskFormat.Image;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Random;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests images with arbitrary corrupted fields. Each must be rejected with a one-line error or work as far as it
/// can.
class HostileFormatsTest {
    private static final int SIZE = 3 << 20;
    private static final int IMAGES = Rounds.of(150);
    private static final byte[] EDGE_BYTES = {0, 1, 2, 0x7f, (byte) 0x80, (byte) 0xfe, (byte) 0xff};

    @ParameterizedTest
    @CsvSource({
        "vdi, ''",
        "vpc, ''",
        "vpc, subformat=fixed",
        "vhdx, block_size=1048576",
        "vmdk, ''",
        "vmdk, subformat=streamOptimized",
        "parallels, ''",
        "qcow, ''"
    })
    @Slow
    void corrupting_any_field_is_handled_safely(String format, String settings) throws Exception {
        long seed = Seeds.next("HostileFormatsTest");
        Random random = new Random(seed);
        ImageFactory made = new ImageFactory(format, settings, null);
        RecordingDevice file = new RecordingDevice(made.create(SIZE));
        Image image = made.open(new Gate(file), false);
        new Gate(image.device()).write(100, ByteBuffer.allocate(SIZE / 2).put(5, (byte) 1), WriteFlag.NONE);
        image.device().close();
        byte[] whole = file.contents();
        int refused = 0;
        for (int count = 0; count < IMAGES; count++) {
            byte[] changed = whole.clone();
            int offset = interesting(whole, random);
            for (int length = 1 << random.nextInt(4); length > 0; length--) {
                changed[Math.min(offset++, changed.length - 1)] = EDGE_BYTES[random.nextInt(EDGE_BYTES.length)];
            }
            refused += use(made, changed, random.nextBoolean()) ? 0 : 1;
        }
        assertTrue(refused > 0, "seed %d: nothing was refused".formatted(seed));
    }

    /// Otherwise a short file could declare a huge table, which would then be scanned.
    @ParameterizedTest
    @ValueSource(strings = {"vdi", "vpc", "vhdx", "vmdk", "parallels", "qcow"})
    void a_file_truncated_within_its_table_is_rejected(String format) throws Exception {
        ImageFactory made = new ImageFactory(format, "", null);
        byte[] start = Arrays.copyOf(made.create(8L << 30), 2048);
        BlockException refused =
                assertThrows(BlockException.class, () -> made.open(Gate.readOnly(new RecordingDevice(start)), true));
        assertEquals(Kind.CORRUPT, refused.kind());
    }

    /// Returns an offset near a non-zero byte, which is likely to be in a field.
    private static int interesting(byte[] image, Random random) {
        for (int tries = 0; tries < 100_000; tries++) {
            int offset = random.nextInt(image.length);
            if (image[offset] != 0) {
                return Math.max(0, offset - random.nextInt(4));
            }
        }
        return random.nextInt(512);
    }

    /// Opens and uses the image.
    ///
    /// @return whether every operation succeeded
    private static boolean use(ImageFactory made, byte[] contents, boolean readOnly) {
        try {
            Image image = made.open(new Gate(new RecordingDevice(contents)), readOnly);
            Gate disk = new Gate(image.device());
            try {
                image.checker().check(readOnly ? Repair.NONE : Repair.ALL, _ -> {});
                disk.read(0, ByteBuffer.allocate((int) Math.min(disk.size(), SIZE)));
                if (!readOnly && disk.size() > 4096) {
                    disk.write(disk.size() - 4000, ByteBuffer.allocate(3000), WriteFlag.NONE);
                }
            } finally {
                image.device().close();
            }
            return true;
        } catch (BlockException e) {
            assertEquals(1, e.getMessage().lines().count(), e.getMessage());
            return false;
        }
    }
}
