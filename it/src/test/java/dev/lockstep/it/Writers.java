package dev.lockstep.it;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.locks.LockSupport;

/// A guest whose threads write tagged, overlapping ranges at full speed until it is stopped or its disk fails.
/// Every write is recorded in a [History].
public final class Writers implements AutoCloseable {
    /// Mostly small writes, so that clusters of 64 KiB are touched in part, and some that span
    /// several.
    private static final int SECTORS_MAX = 160;

    private static final int THREADS = 3;
    private static final Duration PAUSE = Duration.ofMillis(50);

    public final History history;
    private final RemoteDevice disk;
    private final long sectors;
    private final List<Thread> threads = new ArrayList<>();
    private final List<BlockException> failures = new CopyOnWriteArrayList<>();
    private volatile boolean stopped;
    private volatile long pauseNanos;

    public Writers(String uri, Random random) {
        this(uri, random, new History(), Long.MAX_VALUE);
    }

    /// Creates a guest that continues a history, and writes only to the first `bytes` of its disk.
    public Writers(String uri, Random random, History history, long bytes) {
        this(RemoteOptions.of(NbdUri.parse(uri)), random, history, bytes);
    }

    /// Creates a guest with the given connection options.
    public Writers(RemoteOptions options, Random random, History history, long bytes) {
        this.history = history;
        try {
            disk = RemoteDevice.open(options);
            sectors = Math.min(bytes, disk.size()) / History.SECTOR;
        } catch (BlockException e) {
            throw new AssertionError(e);
        }
        for (int index = 0; index < THREADS; index++) {
            Random own = new Random(random.nextLong());
            threads.add(Thread.ofVirtual().start(() -> write(own)));
        }
    }

    /// Outside the soak, makes each thread pause between its requests. At full speed a guest and its servers take both
    /// cores, which delays a test that mostly waits for processes to start.
    public Writers paced() {
        pauseNanos = Rounds.isSoak() ? 0 : PAUSE.toNanos();
        return this;
    }

    /// Returns the I/O errors so far.
    public List<BlockException> failures() {
        return failures;
    }

    /// Stops after the writes in flight have completed or failed.
    public void stop() {
        stopped = true;
        for (Thread thread : threads) {
            try {
                thread.join();
            } catch (InterruptedException e) {
                throw new IllegalStateException(e);
            }
        }
    }

    /// Makes all writes acknowledged so far durable.
    public void flush() throws BlockException {
        disk.flush();
    }

    @Override
    public void close() {
        stopped = true;
        disk.close();
    }

    private void write(Random random) {
        try {
            while (!stopped) {
                int length = 1 + random.nextInt(random.nextInt(8) == 0 ? SECTORS_MAX : 16);
                long first = random.nextLong(sectors - length);
                operate(random, first * History.SECTOR, length * History.SECTOR);
                LockSupport.parkNanos(pauseNanos);
            }
        } catch (BlockException e) {
            failures.add(e);
        }
    }

    private void operate(Random random, long offset, int length) throws BlockException {
        switch (random.nextInt(10)) {
            case 0 -> disk.flush();
            case 1 -> {
                History.Write zero = history.beginZero(offset, length);
                disk.zero(offset, length, random.nextBoolean() ? WriteFlag.UNMAP : WriteFlag.NONE);
                zero.acknowledged();
            }
            default -> {
                Set<WriteFlag> flags = random.nextInt(8) == 0 ? WriteFlag.DURABLE : WriteFlag.NONE;
                History.Write write = history.begin(offset, length);
                disk.write(offset, write.payload(), flags);
                write.acknowledged();
            }
        }
    }
}
