package dev.lockstep.block;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException.Kind;
import java.lang.management.GarbageCollectorMXBean;
import java.lang.management.ManagementFactory;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/// It counts the collections of the process, so no other test may run meanwhile.
@Isolated
class HeapSpaceTest {
    @Test
    void repeated_refusals_share_a_collection_and_block_no_smaller_request() throws BlockException {
        long heap = Runtime.getRuntime().maxMemory();
        long before = countCollections();
        for (int turn = 0; turn < 50; turn++) {
            BlockException refusal =
                    assertThrows(BlockException.class, () -> HeapSpace.require(heap, "a table", "Close others"));
            assertEquals(Kind.NO_MEMORY, refusal.kind());
        }
        long collections = countCollections() - before;
        assertTrue(collections < 25, collections + " collections");
        HeapSpace.require(1 << 20, "a table", "Close others");
    }

    private static long countCollections() {
        return ManagementFactory.getGarbageCollectorMXBeans().stream()
                .mapToLong(GarbageCollectorMXBean::getCollectionCount)
                .sum();
    }
}
