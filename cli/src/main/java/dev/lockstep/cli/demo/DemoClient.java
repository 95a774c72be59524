package dev.lockstep.cli.demo;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.client.Timeouts;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Random;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;

/// An NBD client without reconnect logic. Its thread writes random data to the disk and to a model of it.
final class DemoClient implements AutoCloseable {
    private static final int WRITES_AWAITED = 64;
    private static final int WRITE_BYTES_MAX = 32 << 10;
    private static final int READ_BYTES = 1 << 20;
    private static final Duration WRITE_INTERVAL = Duration.ofMillis(10);

    /// A volume without a primary holds requests indefinitely, and the demo must end.
    private static final Timeouts TIMEOUTS =
            new Timeouts(Duration.ofMinutes(1), Duration.ofMinutes(2), Duration.ZERO, Duration.ZERO);

    private final RemoteDevice device;
    private final byte[] model;
    private final Random random;
    private final Thread thread;

    /// One permit for each completed write; enough for any waiter after a failure.
    private final Semaphore progress = new Semaphore(0);

    private final AtomicLong writes = new AtomicLong();
    private volatile boolean stopped;
    private volatile @Nullable Exception failure;

    /// Connects and begins to write. The model is the client's until [#finish] returns.
    DemoClient(String uri, byte[] model, Random random) throws BlockException {
        this.device = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)).withTimeouts(TIMEOUTS));
        this.model = model;
        this.random = random;
        this.thread = Thread.ofVirtual().name("demo client").unstarted(this::write);
        thread.start();
    }

    private void write() {
        try {
            while (!stopped) {
                byte[] bytes = new byte[1 + random.nextInt(WRITE_BYTES_MAX)];
                int offset = random.nextInt(model.length - bytes.length);
                random.nextBytes(bytes);
                device.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
                System.arraycopy(bytes, 0, model, offset, bytes.length);
                writes.incrementAndGet();
                progress.release();
                LockSupport.parkNanos(WRITE_INTERVAL.toNanos());
            }
        } catch (BlockException | RuntimeException e) {
            failure = e;
            progress.release(WRITES_AWAITED);
        }
    }

    /// Waits until more writes have completed, and describes the total.
    String awaitProgress() throws IOException, InterruptedException {
        progress.drainPermits();
        checkWrites();
        progress.acquire(WRITES_AWAITED);
        checkWrites();
        return "%d writes so far, no error".formatted(writes.get());
    }

    /// Stops writing, and compares the whole disk with the model.
    void finish() throws IOException, InterruptedException {
        stopped = true;
        thread.join();
        checkWrites();
        device.flush();
        byte[] bytes = new byte[READ_BYTES];
        for (int offset = 0; offset < model.length; offset += READ_BYTES) {
            int length = Math.min(READ_BYTES, model.length - offset);
            device.read(offset, ByteBuffer.wrap(bytes, 0, length));
            int wrong = Arrays.mismatch(model, offset, offset + length, bytes, 0, length);
            if (wrong >= 0) {
                throw new IOException("the client read wrong data at byte " + (offset + wrong));
            }
        }
    }

    private void checkWrites() throws IOException {
        Exception failed = failure;
        if (failed != null) {
            throw new IOException("a write of the client failed: " + failed.getMessage(), failed);
        }
    }

    @Override
    public void close() throws BlockException {
        stopped = true;
        device.close();
    }
}
