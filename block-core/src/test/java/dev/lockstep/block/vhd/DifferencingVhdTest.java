package dev.lockstep.block.vhd;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Located;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.DiskFormat.Image;
import dev.lockstep.block.format.DiskFormat.Parts;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.junit.jupiter.api.Test;

/// Tests differencing VHD images, in which each sector comes from either the image or its parent. No
/// available tool creates one, so the test patches a dynamic image.
class DifferencingVhdTest {
    private static final int SIZE = 5 << 20;
    private static final int BLOCK = 2 << 20;
    private static final int TYPE = 60;
    private static final int CHECKSUM = 64;
    private static final int LOCATOR = 512 + 576;

    /// The offset of the parent's path, after everything else in the file.
    private static final int PATH = 3 << 20;

    /// The parts of a VHD image with a parent.
    ///
    /// @param backing the parent image
    private record PartsWithBacking(Gate file, boolean readOnly, Gate backing) implements Parts {
        @Override
        public String filename() {
            return "disk.vhd";
        }

        @Override
        public String option(String name) {
            return "";
        }

        @Override
        public Gate backing(String name, String format) {
            assertEquals("base disks/Käse.vhd", name);
            assertEquals("vpc", format);
            return backing;
        }

        @Override
        public Gate extent(String name) throws BlockException {
            throw new BlockException(Kind.IO, name);
        }
    }

    /// Builds a differencing image whose first block has data. Of its first 16 sectors, 2 to 7 and 9 are present.
    private static byte[] image(Gate below) throws BlockException {
        RecordingDevice file = new RecordingDevice(new byte[0]);
        Chs geometry = Chs.above(SIZE, true);
        Footer footer = Footer.of(DiskType.DYNAMIC, SIZE, geometry, true);
        VhdFormat.createDynamic(new Gate(file), footer);
        Image dynamic = new VhdFormat().open(new PartsWithBacking(new Gate(file), false, below));
        byte[] own = new byte[BLOCK];
        Arrays.fill(own, (byte) 7);
        new Gate(dynamic.device()).write(0, ByteBuffer.wrap(own), WriteFlag.NONE);
        dynamic.device().close();
        byte[] bytes = Arrays.copyOf(file.contents(), PATH + 512);
        ByteBuffer fields = ByteBuffer.wrap(bytes);
        fields.putInt(TYPE, 4);
        fields.putInt(CHECKSUM, Footer.checksum(fields.slice(0, Footer.BYTES), CHECKSUM));
        byte[] path = ".\\base disks\\Käse.vhd".getBytes(StandardCharsets.UTF_16LE);
        fields.put(PATH, path);
        fields.putInt(LOCATOR, 0x57327275).putInt(LOCATOR + 8, path.length);
        fields.putLong(LOCATOR + 16, PATH);
        fields.putInt(512 + 36, Footer.checksum(fields.slice(512, VhdLayout.HEADER_BYTES), 36));
        int bitmap = 512 * fields.getInt(3 * 512);
        Arrays.fill(bytes, bitmap, bitmap + 512, (byte) 0);
        fields.put(bitmap, (byte) 0b0011_1111).put(bitmap + 1, (byte) 0b0100_0000);
        return bytes;
    }

    @Test
    void each_sector_is_read_from_the_image_or_its_parent_as_the_bitmap_specifies() throws BlockException {
        byte[] parent = new byte[SIZE];
        Arrays.fill(parent, (byte) 1);
        Gate below = Gate.readOnly(new RecordingDevice(parent));
        byte[] expected = parent.clone();
        Arrays.fill(expected, 2 * 512, 8 * 512, (byte) 7);
        Arrays.fill(expected, 9 * 512, 10 * 512, (byte) 7);

        Gate file = new Gate(new RecordingDevice(image(below)));
        Image image = new VhdFormat().open(new PartsWithBacking(file, true, below));
        assertArrayEquals(expected, DiskModel.read(new Gate(image.device()), 0, SIZE));
        assertEquals("base disks/Käse.vhd", image.facts().backingFile());
        assertEquals(0, image.checker().check(Repair.NONE, _ -> {}).corruptions());

        BlockException refused = assertThrows(
                BlockException.class, () -> new VhdFormat().open(new PartsWithBacking(file, false, below)));
        assertTrue(refused.getMessage().contains("cannot be written"), refused.getMessage());
    }

    @Test
    void a_sector_that_is_cut_off_does_not_read_as_zeroes() throws BlockException {
        Gate below = Gate.readOnly(new RecordingDevice(new byte[SIZE]));
        byte[] bytes = image(below);
        Gate file = new Gate(new RecordingDevice(bytes));
        Image image = new VhdFormat().open(new PartsWithBacking(file, true, below));
        int block = 512 * (ByteBuffer.wrap(bytes).getInt(3 * 512) + 1);
        file.resize(block + 9 * 512);
        BlockException error =
                assertThrows(BlockException.class, () -> DiskModel.read(new Gate(image.device()), 9 * 512, 512));
        assertTrue(error.getMessage().contains("is cut off"), error.getMessage());
        assertThrows(BlockException.class, () -> ((Located) image.device()).requireComplete(SIZE));
    }

    /// Other programs mark only the sectors that they wrote, and read the others as zeroes.
    @Test
    void a_write_to_a_block_allocated_by_another_program_updates_its_sector_bitmap() throws BlockException {
        Gate none = Gate.readOnly(new RecordingDevice(new byte[SIZE]));
        byte[] bytes = image(none);
        ByteBuffer fields = ByteBuffer.wrap(bytes);
        fields.putInt(TYPE, 3);
        fields.putInt(CHECKSUM, 0);
        fields.putInt(CHECKSUM, Footer.checksum(fields.slice(0, Footer.BYTES), CHECKSUM));
        RecordingDevice file = new RecordingDevice(bytes);
        Image image = new VhdFormat().open(new PartsWithBacking(new Gate(file), false, none));
        new Gate(image.device()).write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        image.device().close();
        int bitmap = 512 * fields.getInt(3 * 512);
        assertEquals(-1, file.contents()[bitmap]);
        assertEquals(-1, file.contents()[bitmap + 1]);
    }

    @Test
    void an_image_header_written_by_the_guest_of_a_fixed_disk_does_not_open_a_parent() throws Exception {
        Gate other = Gate.readOnly(new RecordingDevice(new byte[SIZE]));
        byte[] fixed = Arrays.copyOf(image(other), SIZE + Footer.BYTES);
        Chs geometry = Chs.above(SIZE, true);
        Footer.of(DiskType.FIXED, SIZE, geometry, true).bytes().get(0, fixed, SIZE, Footer.BYTES);
        Gate file = new Gate(new RecordingDevice(fixed));
        Image image = new VhdFormat().open(new PartsWithBacking(file, false, other));
        assertNull(image.facts().backingFile());
        assertArrayEquals(Arrays.copyOf(fixed, SIZE), DiskModel.read(image.device(), 0, SIZE));
    }
}
