package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.nbd.client.Pieces.Piece;
import java.util.List;
import java.util.Random;
import java.util.TreeMap;
import java.util.function.Predicate;
import org.junit.jupiter.api.Test;

class PiecesTest {
    private static final int SECTOR_BYTES = 512;
    private static final int SECTORS = 400;

    @Test
    void it_agrees_with_a_sorted_map() {
        Random random = new Random(1);
        Pieces pieces = new Pieces();
        TreeMap<Long, Piece> model = new TreeMap<>();
        for (int step = 0; step < 20_000; step++) {
            long offset = (long) random.nextInt(SECTORS) * SECTOR_BYTES;
            assertEquals(model.get(offset), pieces.find(offset + random.nextInt(SECTOR_BYTES), 1));
            if (random.nextInt(8) > 0) {
                Piece piece = new Piece(offset, SECTOR_BYTES, step, step, step);
                model.put(offset, piece);
                pieces.put(piece);
            } else {
                long length = 1L + random.nextInt(random.nextInt(8) > 0 ? 10_000 : 1 << 20);
                Predicate<Piece> test =
                        it -> it.end() > offset && it.offset() < offset + length && it.checksum() % 3 > 0;
                model.values().removeIf(test);
                pieces.remove(offset, length, test);
                assertEquals(List.copyOf(model.values()), pieces.sorted());
            }
            assertEquals(model.size(), pieces.size());
        }
    }
}
