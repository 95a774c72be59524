package dev.lockstep.block.vmdk;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.DiskFormat.Files;
import dev.lockstep.block.format.DiskFormat.Image;
import dev.lockstep.block.format.DiskFormat.NewDisk;
import dev.lockstep.block.format.DiskFormat.Parts;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Map;
import java.util.Random;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests VMDK disks that consist of a descriptor and separate extent files.
class VmdkFormatTest {
    /// The files of a VMDK disk with a single extent.
    ///
    /// @param extent the extent file
    /// @param parent the backing image, or null
    private record Disk(
            Gate file,
            boolean readOnly,
            Gate extent,
            @Nullable Gate parent) implements Parts {
        Disk(Gate file, boolean readOnly, Gate extent) {
            this(file, readOnly, extent, null);
        }

        @Override
        public String filename() {
            return "disk.vmdk";
        }

        @Override
        public String option(String name) {
            return "";
        }

        @Override
        public @Nullable Gate backing(String name, String format) {
            return parent;
        }

        @Override
        public Gate extent(String name) {
            return extent;
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"RDONLY 1 FLAT \"b\"", "noaccess 1 FLAT \"b\"", "RW 1 ZERO"})
    void a_disk_with_an_unwritable_extent_opens_only_read_only(String part) throws BlockException {
        String text = "version=1\nRW 1 FLAT \"a\"\n" + part;
        Gate file = new Gate(new RecordingDevice(text.getBytes(StandardCharsets.UTF_8)));
        byte[] sector = new byte[512];
        Arrays.fill(sector, (byte) 7);
        Gate extent = new Gate(new RecordingDevice(sector));
        BlockException refused =
                assertThrows(BlockException.class, () -> new VmdkFormat().open(new Disk(file, false, extent)));
        assertEquals(Kind.READ_ONLY, refused.kind());
        Image image = new VmdkFormat().open(new Disk(file, true, extent));
        assertArrayEquals(sector, DiskModel.read(image.device(), 0, 512));
    }

    @ParameterizedTest
    @ValueSource(strings = {"0000000a", "abfec2f"})
    void a_flat_disk_gets_a_new_cid_before_its_first_write(String number) throws BlockException {
        String text = "version=1\nCID=%s\nRW 1 FLAT \"a\"\n".formatted(number);
        RecordingDevice file = new RecordingDevice(text.getBytes(StandardCharsets.UTF_8));
        Gate extent = new Gate(new RecordingDevice(new byte[512]));
        BlockDevice disk =
                new VmdkFormat().open(new Disk(new Gate(file), false, extent)).device();
        disk.read(0, ByteBuffer.allocate(512));
        assertEquals(number, Descriptor.parse("disk", file.contents(), false).cid());
        assertFalse(disk.writeNow(0, ByteBuffer.allocate(512)));
        disk.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        byte[] left = new CrashStates(file).now(new Random(1));
        Descriptor changed = Descriptor.parse("disk", left, false);
        assertNotEquals(number, changed.cid());
        assertEquals(1, changed.extents().size());
    }

    @Test
    void a_disk_whose_parent_was_changed_is_refused() throws BlockException {
        byte[] empty = new byte[512];
        Gate image = new Gate(new RecordingDevice(new byte[0]));
        new VmdkFormat().create(new NewDisk(image, "parent", 512, Map.of(), new NoFiles()));
        Image parent = new VmdkFormat().open(new Disk(image, true, image));
        long number = (Long) parent.facts().specific().getOrDefault("cid", 0L);
        for (long expected : new long[] {number, number - 1}) {
            String text = "version=1\nparentCID=%08x\nparentFileNameHint=\"p\"\nRW 1 FLAT \"a\"\n".formatted(expected);
            Gate file = new Gate(new RecordingDevice(text.getBytes(StandardCharsets.UTF_8)));
            Gate extent = new Gate(new RecordingDevice(empty));
            Disk child = new Disk(file, true, extent, Gate.readOnly(parent.device()));
            if (expected == number) {
                assertEquals(512, new VmdkFormat().open(child).device().size());
            } else {
                assertThrows(BlockException.class, () -> new VmdkFormat().open(child));
            }
        }
    }

    private record NoFiles() implements Files {
        @Override
        public void make(String name, Writing writing) {}

        @Override
        public void look(String name, Writing reading) {}
    }
}
