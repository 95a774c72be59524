package dev.lockstep.block.bitmap;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Seeds;
import java.util.Random;
import org.junit.jupiter.api.Test;

class UnconfirmedTest {
    private static final int CLUSTERS = 50;

    @Test
    void a_cluster_is_tracked_until_all_its_writes_are_confirmed() {
        Random random = new Random(Seeds.next("UnconfirmedTest"));
        Unconfirmed sent = new Unconfirmed(CLUSTERS);
        long[] last = new long[CLUSTERS];
        long number = 0;
        long confirmed = 0;
        for (int step = 0; step < 10_000; step++) {
            if (random.nextInt(4) > 0) {
                int cluster = random.nextInt(CLUSTERS);
                sent.add(cluster, cluster + 1, ++number);
                last[cluster] = number;
            } else {
                confirmed += random.nextInt((int) (number - confirmed) + 1);
                sent.confirm(confirmed);
            }
            for (int cluster = 0; cluster < CLUSTERS; cluster++) {
                if (last[cluster] > confirmed) {
                    assertFalse(sent.noneSet(cluster, cluster + 1));
                }
            }
        }
        sent.confirm(number);
        assertTrue(sent.noneSet(0, CLUSTERS));
    }

    @Test
    void unconfirmed_clusters_can_be_moved_to_a_bitmap() {
        Unconfirmed sent = new Unconfirmed(CLUSTERS);
        sent.add(1, 2, 1);
        sent.confirm(0);
        sent.add(4, 6, 2);
        ClusterBitmap lost = new ClusterBitmap(CLUSTERS);
        sent.moveTo(lost);
        assertEquals(3, lost.count());
        assertTrue(sent.noneSet(0, CLUSTERS));
    }
}
