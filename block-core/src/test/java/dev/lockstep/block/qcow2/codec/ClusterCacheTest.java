package dev.lockstep.block.qcow2.codec;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Seeds;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/// All images of the process share the slots, so no other test may run meanwhile.
@Isolated
class ClusterCacheTest {
    private static final int LARGE = 2 << 20;
    private static final int LARGE_MAX = ClusterCache.BYTES_MAX / LARGE;

    private final AtomicInteger loads = new AtomicInteger();

    @Test
    void readers_of_one_cluster_share_one_decompression() throws Exception {
        ClusterCache cache = new ClusterCache(4096);
        CountDownLatch loading = new CountDownLatch(1);
        CountDownLatch go = new CountDownLatch(1);
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<Future<Byte>> answers = new ArrayList<>();
            for (int reader = 0; reader < 16; reader++) {
                int from = reader * 256;
                answers.add(threads.submit(() -> {
                    ByteBuffer part = ByteBuffer.allocate(256);
                    cache.read(7, from, part, cluster -> {
                        loading.countDown();
                        awaitQuietly(go);
                        fill(7).load(cluster);
                    });
                    return part.get(0);
                }));
            }
            loading.await();
            go.countDown();
            for (Future<Byte> answer : answers) {
                assertEquals((byte) 7, answer.get());
            }
        }
        assertEquals(1, loads.get());
    }

    @Test
    void the_least_recently_used_cluster_is_evicted() throws BlockException {
        ClusterCache cache = new ClusterCache(LARGE);
        for (int key = 0; key < LARGE_MAX; key++) {
            assertEquals(key, read(cache, key));
        }
        assertEquals(0, read(cache, 0));
        assertEquals(LARGE_MAX, read(cache, LARGE_MAX));
        assertEquals(LARGE_MAX + 1, loads.get());
        assertTrue(cache.readIfPresent(0, 0, ByteBuffer.allocate(1)));
        assertFalse(cache.readIfPresent(1, 0, ByteBuffer.allocate(1)));
    }

    @Test
    void images_share_the_budget_but_not_their_clusters() throws BlockException {
        ClusterCache first = new ClusterCache(LARGE);
        assertEquals(0, read(first, 0));
        for (int image = 0; image < LARGE_MAX; image++) {
            assertEquals(0, read(new ClusterCache(LARGE), 0));
        }
        assertEquals(LARGE_MAX + 1, loads.get());
        assertFalse(first.readIfPresent(0, 0, ByteBuffer.allocate(1)));
    }

    @Test
    void an_image_that_hangs_with_all_slots_delays_no_other() throws Exception {
        ClusterCache hung = new ClusterCache(LARGE);
        CountDownLatch loading = new CountDownLatch(LARGE_MAX);
        CountDownLatch go = new CountDownLatch(1);
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            for (int reader = 0; reader < LARGE_MAX; reader++) {
                int key = reader;
                Future<?> _ = threads.submit(() -> {
                    hung.read(key, 0, ByteBuffer.allocate(1), _ -> {
                        loading.countDown();
                        awaitQuietly(go);
                    });
                    return null;
                });
            }
            loading.await();
            assertEquals(5, read(new ClusterCache(4096), 5));
            go.countDown();
        }
    }

    @Test
    void a_cluster_that_failed_to_load_is_loaded_again() throws BlockException {
        ClusterCache cache = new ClusterCache(LARGE);
        for (int turn = 0; turn < 2 * LARGE_MAX; turn++) {
            assertThrows(
                    BlockException.class,
                    () -> cache.read(3, 0, ByteBuffer.allocate(1), _ -> {
                        throw new BlockException(Kind.CORRUPT, "damaged");
                    }));
        }
        assertEquals(3, read(cache, 3));
    }

    @Test
    void a_failed_load_returns_its_buffer_to_the_pool() {
        ClusterCache cache = new ClusterCache(4096);
        List<Long> addresses = new ArrayList<>();
        for (int turn = 0; turn < 2; turn++) {
            assertThrows(
                    BlockException.class,
                    () -> cache.read(3, 0, ByteBuffer.allocate(1), cluster -> {
                        addresses.add(MemorySegment.ofBuffer(cluster).address());
                        throw new BlockException(Kind.CORRUPT, "damaged");
                    }));
        }
        assertEquals(addresses.getFirst(), addresses.getLast());
    }

    @Test
    void an_invalidated_cluster_is_loaded_again() throws BlockException {
        ClusterCache cache = new ClusterCache(512);
        assertEquals(1, read(cache, 1));
        cache.forget(1);
        assertFalse(cache.readIfPresent(1, 0, ByteBuffer.allocate(1)));
        assertEquals(1, read(cache, 1));
        assertEquals(2, loads.get());
    }

    @Test
    void many_readers_with_few_slots_each_get_the_right_cluster() throws Exception {
        long seed = Seeds.next("ClusterCacheTest");
        ClusterCache cache = new ClusterCache(LARGE);
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<Future<?>> readers = new ArrayList<>();
            for (int reader = 0; reader < 32; reader++) {
                Random random = new Random(seed + reader);
                readers.add(threads.submit(() -> {
                    for (int turn = 0; turn < 100; turn++) {
                        int key = random.nextInt(3 * LARGE_MAX);
                        if (random.nextInt(10) == 0) {
                            cache.forget(key);
                        }
                        assertEquals(key, read(cache, key));
                    }
                    return null;
                }));
            }
            for (Future<?> reader : readers) {
                reader.get();
            }
        }
    }

    private int read(ClusterCache cache, int key) throws BlockException {
        ByteBuffer part = ByteBuffer.allocate(3);
        cache.read(key, 100, part, fill(key));
        assertEquals(part.get(0), part.get(2));
        return part.get(0);
    }

    private ClusterCache.Loader fill(int value) {
        return cluster -> {
            loads.incrementAndGet();
            for (int at = 0; at < Math.min(4096, cluster.capacity()); at++) {
                cluster.put(at, (byte) value);
            }
        };
    }

    private static void awaitQuietly(CountDownLatch latch) {
        try {
            latch.await();
        } catch (InterruptedException e) {
            throw new AssertionError(e);
        }
    }
}
