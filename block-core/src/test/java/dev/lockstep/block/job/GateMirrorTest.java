package dev.lockstep.block.job;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.SpaceGuard;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/// A mirror whose target delays one write for longer than its time-out, and then executes it.
@SuppressWarnings("NullAway.Init")
class GateMirrorTest {
    private static final int SIZE = 1 << 20;
    private static final int BLOCK = 4096;

    private final Gate disk = new Gate(new MemoryDevice(SIZE));
    private final MemoryDevice copy = new MemoryDevice(SIZE);
    private final AtomicBoolean delaysNext = new AtomicBoolean();
    private final AtomicBoolean fails = new AtomicBoolean();
    private final Semaphore delayed = new Semaphore(0);
    private GateMirror mirror;

    @BeforeEach
    void copyAll() throws BlockException {
        write(0, SIZE, 1);
        BlockDevice target = new FilterDevice(new Gate(copy)) {
            @Override
            public void write(long offset, ByteBuffer data, Set<WriteFlag> flags) throws BlockException {
                if (delaysNext.getAndSet(false)) {
                    delayed.acquireUninterruptibly();
                }
                if (fails.get()) {
                    throw new BlockException(BlockException.Kind.IO, "the drive has failed");
                }
                super.write(offset, data, flags);
            }
        };
        mirror = new GateMirror(disk, target, (_, _, cause) -> {
            throw cause;
        });
        mirror.copyAll(SpaceGuard.NONE);
        assertTrue(mirror.isSynced());
    }

    private void write(long offset, int length, int value) throws BlockException {
        byte[] data = new byte[length];
        Arrays.fill(data, (byte) value);
        disk.write(offset, ByteBuffer.wrap(data), WriteFlag.NONE);
    }

    private static ByteBuffer content(BlockDevice device) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate(SIZE);
        device.read(0, data);
        return data.clear();
    }

    /// Catches up while the late write is still pending, which must not overwrite the newer data.
    private void assertCatchesUp() throws Exception {
        mirror.check();
        assertFalse(mirror.isSynced());
        AtomicLong copiedBytes = new AtomicLong();
        try (ExecutorService executor = Executors.newSingleThreadExecutor()) {
            Future<?> pass = executor.submit(() -> {
                mirror.catchUp(copiedBytes::addAndGet);
                return null;
            });
            try {
                await().during(Duration.ofMillis(300)).until(() -> !pass.isDone());
                write(SIZE / 2, BLOCK, 4);
            } finally {
                delayed.release();
            }
            pass.get();
        }
        assertTrue(copiedBytes.get() <= SIZE / 4, "the mirror has begun again");
        write(SIZE - BLOCK, BLOCK, 5);
        assertTrue(mirror.isSynced());
        assertEquals(content(disk), content(copy));
    }

    @Test
    @Slow
    void a_late_write_of_a_client_is_copied_again() throws Exception {
        delaysNext.set(true);
        write(0, BLOCK, 2);
        write(0, BLOCK, 3);
        assertCatchesUp();
    }

    @Test
    @Slow
    void a_late_pass_releases_the_clients_and_is_repeated() throws Exception {
        disk.discard(0, BLOCK);
        disk.discard(SIZE / 4, BLOCK);
        delaysNext.set(true);
        mirror.catchUp(SpaceGuard.NONE);
        write(BLOCK, BLOCK, 3);
        assertCatchesUp();
    }

    @Test
    void an_error_of_the_target_ends_the_mirror_and_fails_no_write() throws BlockException {
        fails.set(true);
        write(0, BLOCK, 2);
        assertThrows(BlockException.class, mirror::check);
        assertThrows(BlockException.class, () -> mirror.catchUp(SpaceGuard.NONE));
        assertFalse(mirror.isSynced());
    }
}
