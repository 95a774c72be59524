package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicLongArray;
import org.jspecify.annotations.Nullable;

/// A client without reconnect logic. Each of its threads writes a counter to a block of its own and reads it back.
final class VerifyingClient implements AutoCloseable {
    private static final int THREADS = 8;
    private static final int BLOCK_BYTES = 4096;
    private static final int ROUNDS_AWAITED = 20;

    private final RemoteDevice device;
    private final AtomicLongArray rounds = new AtomicLongArray(THREADS);
    private final List<Thread> threads = new ArrayList<>();
    private volatile boolean stopped;
    private volatile @Nullable Throwable failure;

    VerifyingClient(NbdUri export) throws BlockException {
        device = RemoteDevice.open(RemoteOptions.of(export));
        for (int i = 0; i < THREADS; i++) {
            int block = i;
            threads.add(Thread.ofVirtual().start(() -> run(block)));
        }
        awaitProgress();
    }

    private void run(int block) {
        try {
            for (long round = 1; !stopped; round++) {
                long offset = (long) block * BLOCK_BYTES;
                ByteBuffer bytes = ByteBuffer.allocate(BLOCK_BYTES);
                device.read(offset, bytes);
                assertEquals(round - 1, bytes.getLong(0), "block " + block);
                device.write(offset, bytes.clear().putLong(0, round), WriteFlag.NONE);
                if (round % ROUNDS_AWAITED == 0) {
                    device.flush();
                }
                rounds.set(block, round);
            }
        } catch (BlockException | AssertionError e) {
            failure = e;
        }
    }

    /// Waits until every thread has completed more requests, and asserts that none has failed.
    void awaitProgress() {
        for (int i = 0; i < THREADS; i++) {
            int block = i;
            long target = rounds.get(block) + ROUNDS_AWAITED;
            await().pollInterval(Duration.ofMillis(5))
                    .atMost(Duration.ofMinutes(1))
                    .until(() -> failure != null || rounds.get(block) >= target);
        }
        assertNull(failure);
    }

    @Override
    public void close() throws BlockException {
        stopped = true;
        await().atMost(Duration.ofMinutes(1)).until(() -> threads.stream().noneMatch(Thread::isAlive));
        device.close();
        assertNull(failure);
    }
}
