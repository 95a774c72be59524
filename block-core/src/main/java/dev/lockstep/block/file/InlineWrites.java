package dev.lockstep.block.file;

import dev.lockstep.block.PagePipe;
import dev.lockstep.block.WriteBatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Runs buffered writes on threads that must not block, for as long as such writes return promptly.
///
/// Linux has no non-blocking buffered write. A write blocks in two cases: another request holds the
/// inode lock, or too many pages are dirty. The first is known here, because all requests pass
/// through this class. The second persists for a while, so a write that blocked starts a pause
/// during which no inline write is tried.
///
/// A write may also be slow because its thread was preempted. The count of voluntary context
/// switches distinguishes the two, but reading it costs 10 % of a write. It is therefore read only
/// for one second after a slow write. The pause is many times the wait, so a hung disk takes little
/// of the thread's time.
///
/// The submission of [DirectWrites] can block too, and has the same pauses.
///
/// A virtual thread that blocks here pins its carrier, so one carrier is always left free.
final class InlineWrites {
    /// A write that takes longer may have blocked. Copying 64 KiB takes about 20 us, and waiting
    /// for a disk takes milliseconds.
    private static final long LONG_NANOS = 1_000_000;

    /// A write that takes longer counts as blocked; preemption does not last that long.
    private static final long BLOCKED_NANOS = 100_000_000;

    private static final long UNCOUNTED = -1;
    private static final long SUSPICION_NANOS = 1_000_000_000;
    private static final long PAUSE_MIN_NANOS = 10_000_000;

    /// The limit for doubling pauses, and so the longest delay after the page cache has recovered.
    private static final long DOUBLED_PAUSE_MAX_NANOS = 1_000_000_000;

    /// The ratio of pause to wait: a thread spends at most 10 % of its time blocked.
    private static final long PAUSE_TO_WAIT = 10;

    /// A longer wait costs nothing more, because the watchdog has replaced the thread.
    private static final long WAIT_MAX_NANOS = 1_000_000_000;

    private static final Semaphore SPARE_CARRIERS = new Semaphore(Integer.getInteger(
                    "jdk.virtualThreadScheduler.parallelism",
                    Runtime.getRuntime().availableProcessors())
            - 1);

    /// The number of requests in flight that may hold the inode lock while they wait for the disk.
    private final AtomicInteger slowRequests = new AtomicInteger();

    private final BatchWorker<Runnable> worker = new BatchWorker<>(batch -> batch.forEach(Runnable::run));

    /// No inline write is tried before this time. Racing updates differ by at most the duration of
    /// a write.
    private volatile long pausedUntilNanos = System.nanoTime();

    private volatile long suspectedUntilNanos = pausedUntilNanos;
    private volatile long pauseNanos = PAUSE_MIN_NANOS;

    /// Writes if that is unlikely to block, or in a [WriteBatch].
    ///
    /// @param pipe holds the data; null if it is at `address`
    /// @return the number of bytes written, or a negative value
    long write(int fd, @Nullable PagePipe pipe, long address, long length, long offset) {
        if (WriteBatch.isCurrent()) {
            return store(fd, pipe, address, length, offset);
        }
        long begin = System.nanoTime();
        if (!allowsWriteAt(begin)) {
            return -1;
        }
        if (!Thread.currentThread().isVirtual()) {
            return writeAndLearn(begin, fd, pipe, address, length, offset);
        }
        if (!SPARE_CARRIERS.tryAcquire()) {
            return -1;
        }
        try {
            return writeAndLearn(begin, fd, pipe, address, length, offset);
        } finally {
            SPARE_CARRIERS.release();
        }
    }

    /// Whether a write is unlikely to block at a time, which is a value of [System#nanoTime].
    boolean allowsWriteAt(long nanos) {
        return slowRequests.get() == 0 && nanos - pausedUntilNanos >= 0;
    }

    /// Makes a call that submits direct writes, and starts a pause if it blocks.
    void submitAndLearn(Runnable submit) {
        long begin = System.nanoTime();
        long waitsBefore = countWaits(begin);
        submit.run();
        learn(begin, waitsBefore);
    }

    private long writeAndLearn(long begin, int fd, @Nullable PagePipe pipe, long address, long length, long offset) {
        long waitsBefore = countWaits(begin);
        long written = store(fd, pipe, address, length, offset);
        learn(begin, waitsBefore);
        return written;
    }

    /// Returns the thread's voluntary context switches, or [#UNCOUNTED] unless a write has recently been slow.
    private long countWaits(long nanos) {
        return nanos - suspectedUntilNanos < 0 ? Posix.waitsOfThread() : UNCOUNTED;
    }

    /// Starts a pause if the call that has just returned has blocked.
    private void learn(long begin, long waitsBefore) {
        long end = System.nanoTime();
        if (end - begin >= LONG_NANOS) {
            suspectedUntilNanos = end + SUSPICION_NANOS;
            if (end - begin >= BLOCKED_NANOS || (waitsBefore != UNCOUNTED && Posix.waitsOfThread() != waitsBefore)) {
                pause(begin, end);
            }
        }
    }

    private static long store(int fd, @Nullable PagePipe pipe, long address, long length, long offset) {
        return pipe == null ? Posix.pwriteNow(fd, address, length, offset) : pipe.store(fd, offset, (int) length);
    }

    /// Runs a write that was declined on the worker's thread, where [#write] may block, and returns its result.
    ///
    /// With a thread for each write of a deep queue, one of them would always be in flight, and inline writes would
    /// never resume.
    boolean runOnWorker(BooleanSupplier write) {
        Completion<Boolean> written = new Completion<>();
        worker.submit(() -> {
            boolean isWritten = false;
            slowRequestBegins();
            try {
                isWritten = write.getAsBoolean();
            } catch (RuntimeException | Error _) {
                // The caller repeats the write, and reports its failure.
            }
            slowRequestEnds();
            written.complete(isWritten);
        });
        return written.await();
    }

    boolean hasSlowRequests() {
        return slowRequests.get() != 0;
    }

    void slowRequestBegins() {
        slowRequests.getAndIncrement();
    }

    void slowRequestEnds() {
        slowRequests.getAndDecrement();
    }

    /// Starts a pause, which doubles if the last one has only just ended.
    private void pause(long beginNanos, long endNanos) {
        boolean again = beginNanos - pausedUntilNanos < pauseNanos;
        long doubled = again ? Math.min(2 * pauseNanos, DOUBLED_PAUSE_MAX_NANOS) : PAUSE_MIN_NANOS;
        pauseNanos = Math.max(doubled, PAUSE_TO_WAIT * Math.min(endNanos - beginNanos, WAIT_MAX_NANOS));
        pausedUntilNanos = endNanos + pauseNanos;
        suspectedUntilNanos = pausedUntilNanos + SUSPICION_NANOS;
    }
}
