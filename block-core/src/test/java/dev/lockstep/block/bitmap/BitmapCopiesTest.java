package dev.lockstep.block.bitmap;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class BitmapCopiesTest {
    private static final int CLUSTER = 64 << 10;

    private static DirtyBitmaps emptySet(long diskBytes) {
        return new DirtyBitmaps("disk", diskBytes, CLUSTER, new BitmapKeeper() {
            @Override
            public void checkAddition(int granularityBits, int kept) {}

            @Override
            public void begin() {}
        });
    }

    /// @param factor by how much the stored marks may exceed the written clusters
    @Slow
    @ParameterizedTest
    @CsvSource({"256, 10000, 1", "2048, 10000, 8", "2048, 300000, 128"})
    void scattered_marks_of_two_repositories_fit_into_a_record(long gibibytes, int writes, int factor)
            throws IOException {
        long size = gibibytes << 30;
        DirtyBitmaps originals = emptySet(size);
        for (String name : List.of("one", "two", "disabled")) {
            originals.add(name, CLUSTER, true);
        }
        originals.enable("disabled", false);
        originals.add("temporary", CLUSTER, false);
        BitmapCopies copies = new BitmapCopies(originals);
        long[] offsets = new Random(Seeds.next("BitmapCopiesTest"))
                .longs(writes, 0, size)
                .toArray();
        for (long offset : offsets) {
            copies.mark(offset, 1);
        }

        ByteBuffer encoded = copies.encode();
        DirtyBitmaps loaded = emptySet(0);
        BitmapCopies.decode(encoded, loaded);

        assertTrue(encoded.remaining() <= 96 << 10);
        assertEquals(
                List.of("one", "two", "disabled"),
                loaded.all().stream().map(DirtyBitmap::name).toList());
        assertFalse(loaded.existing("disabled").isEnabled());
        assertEquals(0, loaded.existing("disabled").bits().count());
        ClusterBitmap bits = loaded.existing("two").bits();
        for (long offset : offsets) {
            assertTrue(bits.get(offset / CLUSTER));
        }
        assertTrue(bits.count() <= (long) writes * factor, () -> bits.count() + " clusters");
    }
}
