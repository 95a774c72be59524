package dev.lockstep.block.table;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.format.DiskFormat.Image;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Random;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that metadata updates in table-based formats preserve the guest's data.
class TableDeviceTest {
    private static final int TABLE_COVERS = 2 << 20;

    /// A qcow image with a backing file has 512-byte clusters, so one page of the file can hold the end of a
    /// table, a data cluster and the start of the next table.
    @Test
    void writing_two_tables_does_not_overwrite_the_cluster_between_them() throws Exception {
        Gate below = Gate.readOnly(new RecordingDevice(new byte[4 * TABLE_COVERS]));
        ImageFactory made = new ImageFactory("qcow", "backing_file=base", below);
        Image image = made.open(new Gate(new RecordingDevice(made.create(4 * TABLE_COVERS))), false);
        Gate disk = new Gate(image.device());
        disk.write(0, sector(1), WriteFlag.NONE);
        disk.write(TABLE_COVERS, sector(2), WriteFlag.NONE);
        disk.write(0, sector(3), WriteFlag.NONE);
        disk.write(TABLE_COVERS - 512, sector(4), WriteFlag.NONE);
        disk.write(TABLE_COVERS + 512, sector(5), WriteFlag.NONE);
        disk.flush();
        assertArrayEquals(sector(3).array(), DiskModel.read(image.device(), 0, 512));
        image.device().close();
    }

    /// The tables of this VMDK fill 1024 pages.
    @Test
    void opening_reads_the_tables_in_large_requests_and_the_first_write_does_not_wait_for_them() throws Exception {
        ImageFactory made = new ImageFactory("vmdk", "", null);
        FaultDevice file = new FaultDevice(new Gate(new RecordingDevice(made.create(64L << 30))));
        FaultDevice.Rule reads = file.add(Fault.delay(Duration.ofNanos(1)).on(Operation.READ));
        Image image = made.open(new Gate(file), false);
        long opening = reads.hits();
        assertTrue(opening < 32, opening + " reads");
        new Gate(image.device()).write(0, sector(1), WriteFlag.NONE);
        assertTrue(reads.hits() - opening < 16, reads.hits() - opening + " reads");
        image.device().close();
    }

    /// Reading the tables page by page takes more than a second here.
    @Slow
    @Test
    void a_write_fails_if_the_last_block_of_a_large_image_on_slow_storage_is_cut_off() throws Exception {
        ImageFactory made = new ImageFactory("vmdk", "", null);
        Gate file = new Gate(new RecordingDevice(made.create(64L << 30)));
        Image image = made.open(file, false);
        new Gate(image.device()).write((64L << 30) - 65536, sector(1), WriteFlag.NONE);
        image.device().close();
        file.resize(file.size() - 512);

        FaultDevice slow = new FaultDevice(file);
        FaultDevice.Rule _ = slow.add(Fault.delay(Duration.ofMillis(2)).on(Operation.READ));
        Image cut = made.open(new Gate(slow), false);
        Gate disk = new Gate(cut.device());
        BlockException error = assertThrows(BlockException.class, () -> disk.write(0, sector(2), WriteFlag.NONE));
        assertTrue(error.toString().contains("is cut off"), error.toString());
        cut.device().close();
    }

    /// The table entries of this image cannot mark a grain as zero.
    @Test
    void zeroing_the_end_of_a_disk_preserves_the_rest_of_its_last_block() throws Exception {
        ImageFactory made = new ImageFactory("vmdk", "subformat=streamOptimized", null);
        Image image = made.open(new Gate(new RecordingDevice(made.create(100_352))), false);
        Gate disk = new Gate(image.device());
        byte[] expected = new byte[(int) disk.size()];
        Arrays.fill(expected, (byte) 1);
        disk.write(0, ByteBuffer.wrap(expected), WriteFlag.NONE);
        disk.zero(99_000, disk.size() - 99_000, WriteFlag.NONE);
        Arrays.fill(expected, 99_000, expected.length, (byte) 0);
        assertArrayEquals(expected, DiskModel.read(image.device(), 0, expected.length));
        image.device().close();
    }

    /// An overlay detects a change to its parent VMDK by the parent's content ID (CID).
    @Test
    void overwriting_allocated_blocks_marks_the_image_as_changed() throws Exception {
        ImageFactory made = new ImageFactory("vmdk", "", null);
        RecordingDevice file = new RecordingDevice(made.create(1 << 20));
        Object before = writeSector(made, file, 1);
        Object after = writeSector(made, file, 2);
        assertNotEquals(before, after);
    }

    @ParameterizedTest
    @ValueSource(strings = {"vdi", "vpc", "vhdx", "vmdk", "parallels", "qcow"})
    void writes_to_allocated_blocks_are_durable_after_close(String format) throws Exception {
        ImageFactory made = new ImageFactory(format, "", null);
        RecordingDevice file = new RecordingDevice(made.create(1 << 20));
        writeSector(made, file, 1);
        writeSector(made, file, 2);
        long seed = Seeds.next("TableDeviceTest");
        byte[] left = new CrashStates(file).now(new Random(seed));
        assertArrayEquals(file.contents(), left, "seed %d".formatted(seed));
    }

    /// Writes one sector to the image.
    ///
    /// @return the content ID that a VMDK reports afterwards
    private static @Nullable Object writeSector(ImageFactory made, RecordingDevice file, int value) throws Exception {
        Image image = made.open(new Gate(file), false);
        if (!image.device().writeNow(0, sector(value))) {
            image.device().write(0, sector(value), WriteFlag.NONE);
        }
        image.device().close();
        return made.open(Gate.readOnly(file), true).facts().specific().get("cid");
    }

    private static ByteBuffer sector(int value) {
        byte[] bytes = new byte[512];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }
}
