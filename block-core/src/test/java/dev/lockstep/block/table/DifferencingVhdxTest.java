package dev.lockstep.block.table;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.DiskFormat.Image;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.HexFormat;
import org.junit.jupiter.api.Test;

/// Tests differencing VHDX images, in which each sector comes from either the image or its parent. No
/// available tool creates one, so the test patches a dynamic image.
class DifferencingVhdxTest {
    private static final int BLOCK = 1 << 20;
    private static final int SIZE = 5 * BLOCK;
    private static final int TABLE = 2 << 20;
    private static final int GROUP = 4096;
    private static final int ITEMS = 3 << 20;
    private static final int PARAMETERS = ITEMS + (64 << 10);
    private static final int LOCATOR = 65 << 10;

    private static byte[] parent() {
        byte[] parent = new byte[SIZE];
        Arrays.fill(parent, (byte) 1);
        return parent;
    }

    private static final ImageFactory FACTORY =
            new ImageFactory("vhdx", "block_size=" + BLOCK, Gate.readOnly(new RecordingDevice(parent())));

    /// Builds a differencing image. In the first block, sectors 2 to 7 and 9 are present. The second block is
    /// fully present, and the third is empty.
    private static byte[] image() throws BlockException {
        RecordingDevice file = new RecordingDevice(FACTORY.create(SIZE));
        Image dynamic = FACTORY.open(new Gate(file), false);
        byte[] own = new byte[2 * BLOCK];
        Arrays.fill(own, (byte) 7);
        new Gate(dynamic.device()).write(0, ByteBuffer.wrap(own), WriteFlag.NONE);
        dynamic.device().close();
        int bitmap = Math.ceilDiv(file.contents().length, BLOCK) * BLOCK;
        byte[] bytes = Arrays.copyOf(file.contents(), bitmap + BLOCK);
        ByteBuffer fields = ByteBuffer.wrap(bytes).order(ByteOrder.LITTLE_ENDIAN);
        fields.put(TABLE, (byte) 7).put(TABLE + 2 * Long.BYTES, (byte) 2);
        fields.putLong(TABLE + GROUP * Long.BYTES, bitmap | 6);
        fields.put(bitmap, (byte) 0b1111_1100).put(bitmap + 1, (byte) 0b10);
        fields.putInt(PARAMETERS + 4, 2).putShort(ITEMS + 10, (short) 6);
        byte[] names = "absolute_win32_pathC:\\disks\\other.vhdxrelative_path.\\base disks\\Käse.vhdx"
                .getBytes(StandardCharsets.UTF_16LE);
        fields.position(ITEMS + 6 * 32).put(HexFormat.of().parseHex("2d5fd3a80bb34d45abf7d3d84834ab0c"));
        fields.putInt(LOCATOR).putInt(44 + names.length).putInt(4);
        fields.position(ITEMS + LOCATOR).put(HexFormat.of().parseHex("b7ef4ab09ed1814ab78925b8e9445913"));
        fields.putShort((short) 0).putShort((short) 2);
        int first = 44 + 2 * 38;
        fields.putInt(44).putInt(44 + 2 * 19).putShort((short) 38).putShort((short) 38);
        fields.putInt(first).putInt(first + 2 * 13);
        fields.putShort((short) 26).putShort((short) (names.length - 2 * 51));
        fields.put(names);
        return bytes;
    }

    @Test
    void each_sector_is_read_from_the_image_or_its_parent_as_the_bitmap_specifies() throws BlockException {
        byte[] expected = parent();
        Arrays.fill(expected, 2 * 512, 8 * 512, (byte) 7);
        Arrays.fill(expected, 9 * 512, 10 * 512, (byte) 7);
        Arrays.fill(expected, BLOCK, 2 * BLOCK, (byte) 7);
        Arrays.fill(expected, 2 * BLOCK, 3 * BLOCK, (byte) 0);
        Gate file = new Gate(new RecordingDevice(image()));
        Image image = FACTORY.open(file, true);
        assertEquals("base disks/Käse.vhdx", image.facts().backingFile());
        assertArrayEquals(expected, DiskModel.read(new Gate(image.device()), 0, SIZE));
        assertEquals(0, image.checker().check(Repair.NONE, _ -> {}).corruptions());
        BlockException refused = assertThrows(BlockException.class, () -> FACTORY.open(file, false));
        assertEquals(Kind.READ_ONLY, refused.kind());
    }

    @Test
    void an_invalid_sector_bitmap_entry_is_reported_as_corruption() throws BlockException {
        byte[] bytes = image();
        Arrays.fill(bytes, TABLE + GROUP * Long.BYTES, TABLE + (GROUP + 1) * Long.BYTES, (byte) -1);
        Image image = FACTORY.open(new Gate(new RecordingDevice(bytes)), true);
        BlockException missed =
                assertThrows(BlockException.class, () -> DiskModel.read(new Gate(image.device()), 0, 512));
        assertEquals(Kind.CORRUPT, missed.kind());
    }
}
