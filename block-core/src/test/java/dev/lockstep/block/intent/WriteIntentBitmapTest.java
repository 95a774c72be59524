package dev.lockstep.block.intent;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class WriteIntentBitmapTest {
    private static final long DISK_BYTES = 64 << 20;

    @Test
    void a_deleted_bitmap_stays_disabled_when_its_drive_recovers(@TempDir Path directory) throws IOException {
        Path file = Files.createFile(directory.resolve("regions"));
        FaultDevice drive = new FaultDevice(new Gate(new MemoryDevice(1 << 20)));
        try (WriteIntentBitmap bitmap =
                new WriteIntentBitmap(file, WriteIntentFile.open(drive, DISK_BYTES), DISK_BYTES, _ -> {})) {
            bitmap.settle(new UUID(1, 2));
            FaultDevice.Rule broken = drive.add(Fault.error(BlockException.Kind.IO));
            bitmap.mark(0, 1);
            assertFalse(Files.exists(file));
            broken.remove();

            bitmap.rebase(new UUID(3, 4));

            assertTrue(bitmap.isDisabled());
        }
    }

    @Test
    void a_clean_stop_stores_marks_whose_write_was_dropped(@TempDir Path directory) throws IOException {
        Path file = directory.resolve("regions");
        long diskBytes = 1L << 40;
        try (WriteIntentBitmap bitmap =
                new WriteIntentBitmap(file, WriteIntentFile.open(file, diskBytes), diskBytes, _ -> {})) {
            bitmap.settle(new UUID(1, 2));
            byte[] unmarked = Files.readAllBytes(file);
            bitmap.mark(0, 1);
            bitmap.mark(diskBytes - 1, 1);
            Files.write(file, unmarked);

            bitmap.storeAgain();
        }

        try (WriteIntentFile reopened = WriteIntentFile.open(file, diskBytes)) {
            assertEquals(0, reopened.nextMarked(0));
            assertEquals(reopened.regions() - 1, reopened.nextMarked(1));
        }
    }

    @Test
    void a_change_after_the_close_fails_and_keeps_the_file(@TempDir Path directory) throws BlockException {
        Path file = directory.resolve("regions");
        UUID generation = new UUID(1, 2);
        WriteIntentBitmap bitmap =
                new WriteIntentBitmap(file, WriteIntentFile.open(file, DISK_BYTES), DISK_BYTES, _ -> {});
        bitmap.settle(generation);
        bitmap.close();

        assertThrows(BlockException.class, () -> bitmap.rebase(new UUID(3, 4)));
        assertThrows(BlockException.class, bitmap::disown);

        try (WriteIntentFile reopened = WriteIntentFile.open(file, DISK_BYTES)) {
            assertEquals(generation, reopened.baseline());
        }
    }
}
