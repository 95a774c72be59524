package dev.lockstep.block.intent;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import java.nio.file.Path;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class WriteIntentBitmapTest {
    private static final long DISK_BYTES = 64 << 20;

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
