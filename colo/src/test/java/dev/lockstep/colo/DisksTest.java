package dev.lockstep.colo;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class DisksTest {
    private static Disks disks(int count) {
        return new Disks(IntStream.range(0, count)
                .mapToObj(it -> new Disks.Disk("d" + it, it + ".raw", "raw"))
                .toList());
    }

    @Test
    void a_pair_has_up_to_32_disks() {
        assertEquals(32, disks(32).all().size());
        assertEquals(
                "a pair has 1 to 32 disks, not 33",
                assertThrows(IllegalArgumentException.class, () -> disks(33)).getMessage());
    }
}
