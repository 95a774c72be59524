package dev.lockstep.colo.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.machine.Event;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Reports the failures of a node's disk, including requests that it does not answer in time.
///
/// A blocking request runs on a thread of its own, so that its caller can abandon it after the primary role
/// has moved and can repeat it on the new primary. Requests that complete without blocking are passed through.
final class WatchedDisk {
    /// The most bytes that a test of the disk reads and writes back.
    private static final int TEST_BYTES = 64 << 10;

    /// A request that failed. A flush has no range.
    record Failure(long offset, long length, boolean write) {}

    private final long timeoutNanos;
    private final Consumer<Event> post;
    private final boolean abandonsReads;
    private final BufferPool buffers = new BufferPool();

    /// The requests that have exceeded the time-out, or were abandoned, and have not returned.
    private final AtomicInteger overdue = new AtomicInteger();

    private volatile Failure lastFailure = new Failure(0, 0, false);

    /// @param abandonsReads whether reads can be abandoned, which costs each blocking read one copy
    WatchedDisk(Duration timeout, boolean abandonsReads, Consumer<Event> post) {
        this.timeoutNanos = timeout.toNanos();
        this.abandonsReads = abandonsReads;
        this.post = post;
    }

    /// Returns the last request that failed.
    Failure lastFailure() {
        return lastFailure;
    }

    /// Whether a request that has exceeded the time-out has still not returned.
    boolean hasOverdueRequests() {
        return overdue.get() > 0;
    }

    /// Whether an error shows that the disk is faulty, and not that the request was wrong.
    private static boolean isFault(BlockException error) {
        return switch (error.kind()) {
            case IO, NO_SPACE, READ_ONLY, CORRUPT, TIMEOUT, GONE -> true;
            case OUT_OF_RANGE, INVALID, UNSUPPORTED, DENIED, NO_MEMORY -> false;
        };
    }

    /// Repeats the last request that failed without changing the disk's content, and flushes. No other
    /// request is in flight.
    void test(Gate disk) throws BlockException {

        Failure failure = lastFailure;
        long length = Math.min(failure.length(), disk.size() - failure.offset());
        // A write may have failed in any part of its range.
        for (long done = 0; done < length; done += TEST_BYTES) {
            ByteBuffer bytes = ByteBuffer.allocate((int) Math.min(TEST_BYTES, length - done));
            disk.read(failure.offset() + done, bytes);
            if (failure.write()) {
                disk.write(failure.offset() + done, bytes.flip(), WriteFlag.NONE);
            }
        }
        disk.flush();
    }

    /// Returns a device that passes requests to `disk` until it is abandoned.
    Device watch(Gate disk) {
        return new Device(disk);
    }

    private interface Request {
        void run() throws BlockException;
    }

    /// The disk as one [DataPath] uses it.
    final class Device extends FilterDevice {
        private final Set<Thread> callers = ConcurrentHashMap.newKeySet();
        private volatile boolean abandoned;

        private Device(Gate disk) {
            super(disk);
        }

        /// Fails the requests that wait for the disk, and all later ones.
        void abandon() {
            abandoned = true;
            callers.forEach(LockSupport::unpark);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            int length = target.remaining();
            Failure range = new Failure(offset, length, false);
            if (!abandonsReads) {
                run(range, false, () -> child.read(offset, target));
                return;
            }
            // An abandoned read must not fill a buffer that its caller has reused. Its own is not returned to the pool.
            ByteBuffer own = buffers.take(length);
            run(range, true, () -> child.read(offset, own));
            target.put(own.flip());
            buffers.release(own);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            // An abandoned write may store other bytes, but only in a range that the write-intent bitmap has marked.
            ByteBuffer view = source.duplicate();
            run(new Failure(offset, source.remaining(), true), true, () -> child.write(offset, view, flags));
            source.position(source.limit());
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            run(new Failure(offset, Math.min(length, TEST_BYTES), true), true, () -> child.zero(offset, length, flags));
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            run(new Failure(offset, Math.min(length, TEST_BYTES), true), true, () -> child.discard(offset, length));
        }

        @Override
        public void flush() throws BlockException {
            run(new Failure(0, 0, false), true, child::flush);
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            AtomicReference<List<Extent>> extents = new AtomicReference<>(List.of());
            run(
                    new Failure(offset, Math.min(length, TEST_BYTES), false),
                    true,
                    () -> extents.set(child.extents(offset, length)));
            return Objects.requireNonNull(extents.get());
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            int position = target.position();
            try {
                return !abandoned && child.readNow(offset, target);
            } catch (BlockException _) {
                // The blocking read reports the failure, on a thread that can wait for a role change.
                target.position(position);
                return false;
            }
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            int position = source.position();
            try {
                return !abandoned && child.writeNow(offset, source);
            } catch (BlockException e) {
                report(new Failure(offset, source.limit() - position, true), e);
                throw e;
            }
        }

        private void run(Failure range, boolean abandonable, Request request) throws BlockException {
            Call call = new Call(request, Thread.currentThread());
            callers.add(call.caller);
            try {
                if (abandoned) {
                    throw gone();
                }
                Thread.startVirtualThread(call);
                await(call, range, abandonable);
            } finally {
                callers.remove(call.caller);
            }
            switch (call.failure) {
                case null -> {}
                case BlockException e -> {
                    report(range, e);
                    throw e;
                }
                case RuntimeException e -> throw e;
                default -> throw (Error) call.failure;
            }
        }

        private void await(Call call, Failure range, boolean abandonable) throws BlockException {
            long begin = System.nanoTime();
            boolean interrupted = false;
            boolean reported = false;
            try {
                while (!call.isDone()) {
                    long left = timeoutNanos - (System.nanoTime() - begin);
                    if (abandoned && abandonable) {
                        call.markOverdue();
                        throw gone();
                    } else if (reported) {
                        LockSupport.park(this);
                    } else if (left > 0) {
                        LockSupport.parkNanos(this, left);
                    } else {
                        reported = true;
                        call.markOverdue();
                        lastFailure = range;
                        post.accept(new Event.DiskFailed(
                                "%s: no answer within %d ms".formatted(description(), timeoutNanos / 1_000_000),
                                false));
                    }
                    interrupted |= Thread.interrupted();
                }
            } finally {
                if (interrupted) {
                    Thread.currentThread().interrupt();
                }
            }
        }

        private void report(Failure range, BlockException error) {
            if (!abandoned && isFault(error)) {
                lastFailure = range;
                post.accept(new Event.DiskFailed(error.getMessage(), range.length() == 0));
            }
        }

        private BlockException gone() {
            return new BlockException(Kind.GONE, "%s: this node no longer serves the disk".formatted(description()));
        }
    }

    /// One blocking request on its own thread.
    private final class Call implements Runnable {
        private enum Phase {
            RUNNING,
            OVERDUE,
            DONE
        }

        private final Request request;
        private final Thread caller;
        private final AtomicReference<Phase> phase = new AtomicReference<>(Phase.RUNNING);

        /// Written before the phase becomes `DONE`.
        private @Nullable Throwable failure;

        Call(Request request, Thread caller) {
            this.request = request;
            this.caller = caller;
        }

        @Override
        public void run() {
            try {
                request.run();
            } catch (BlockException | RuntimeException | Error e) {
                failure = e;
            }
            if (phase.getAndSet(Phase.DONE) == Phase.OVERDUE) {
                overdue.decrementAndGet();
            }
            LockSupport.unpark(caller);
        }

        boolean isDone() {
            return phase.get() == Phase.DONE;
        }

        void markOverdue() {
            if (phase.compareAndSet(Phase.RUNNING, Phase.OVERDUE)) {
                overdue.incrementAndGet();
            }
        }
    }
}
