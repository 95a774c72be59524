package dev.lockstep.block.bitmap;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class BitmapFileTest {
    @Test
    void a_flipped_bit_never_yields_a_usable_bitmap_with_other_content(@TempDir Path directory) throws Exception {
        String image = Files.write(directory.resolve("disk"), new byte[0]).toString();
        BlockDevice disk = new MemoryDevice(64 << 20);
        BitmapFile stored = Objects.requireNonNull(BitmapFile.beside(image, disk));
        stored.live().add("b", 1 << 16, true);
        stored.live().mark(3 << 16, 67 << 16);
        stored.store();
        Path file = Path.of(image + BitmapFile.SUFFIX);
        byte[] intact = Files.readAllBytes(file);
        int rejected = 0;
        for (int bit = 0; bit < intact.length * Byte.SIZE; bit++) {
            byte[] damaged = intact.clone();
            damaged[bit / 8] ^= (byte) (1 << (bit % 8));
            Files.write(file, damaged);
            List<DirtyBitmap> usable = Objects.requireNonNull(BitmapFile.beside(image, disk)).live().all().stream()
                    .filter(DirtyBitmap::isConsistent)
                    .toList();
            rejected += usable.isEmpty() ? 1 : 0;
            for (DirtyBitmap bitmap : usable) {
                assertEquals("b", bitmap.name());
                assertEquals(67, bitmap.marked().count());
                assertTrue(bitmap.marked().allSet(3, 70));
            }
        }
        // Only the unused fields of the gzip header may change without effect.
        assertTrue(rejected > 0 && rejected < intact.length * Byte.SIZE);
    }
}
