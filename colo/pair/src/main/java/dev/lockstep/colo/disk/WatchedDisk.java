package dev.lockstep.colo.disk;

import dev.lockstep.block.Abandonment;
import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.BufferPool;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.DurableWrite;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteBatch;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Startable;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.unix.LoopThreads;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Reports the failures of a node's storage, including I/O that does not complete in time.
///
/// A blocking request runs as a [BackgroundCall], so that its caller can abandon it after the primary role has moved,
/// and can repeat it on the new primary. A write to the page cache may block too, and the caller of `writeNow` cannot
/// abandon it. While the node has a successor, an event loop therefore writes only with a record.
public final class WatchedDisk {
    /// The most bytes that a test of the disk reads and writes back.
    private static final int TEST_BYTES = 64 << 10;

    /// The buffers of requests that may be abandoned. All volumes share its limit.
    private static final BufferPool BUFFERS = BufferPool.SHARED;

    /// A request that failed. A flush, and I/O to another file, have no range.
    public record Failure(long offset, long length, boolean write) {
        static final Failure NO_RANGE = new Failure(0, 0, false);
    }

    private final IoWatchdog watchdog;
    private final Consumer<Event> post;
    private final DiskDamage damage;
    private final Runnable flushPeer;
    private final boolean isAbandonable;
    private volatile Failure lastFailure = Failure.NO_RANGE;
    private volatile boolean hasSuccessor;
    private volatile boolean sharesEventLoops;
    private volatile boolean mayBeFull;
    private volatile @Nullable EarlyWriteback writeback;

    /// @param isAbandonable whether the role can move during a request, which costs each blocking read and write a copy
    /// @param flushPeer flushes the secondary's disk, and posts the event for a failure before it returns
    public WatchedDisk(
            Duration timeout, boolean isAbandonable, Consumer<Event> post, DiskDamage damage, Runnable flushPeer) {
        this.watchdog = new IoWatchdog(timeout);
        this.isAbandonable = isAbandonable;
        this.post = post;
        this.damage = damage;
        this.flushPeer = flushPeer;
    }

    /// Sets whether a failure would move the primary role to the peer.
    public void setHasSuccessor(boolean hasSuccessor) {
        this.hasSuccessor = hasSuccessor;
    }

    /// Sets whether a write that lacks space is only an error, which the primary of a volume with members settles.
    public void setMayBeFull(boolean mayBeFull) {
        this.mayBeFull = mayBeFull;
    }

    /// Protects the other volumes of a host: a secondary's writes stay off the shared event loops, and large writes are
    /// written back early.
    public void shareHost(Runnable startWriteback) {
        sharesEventLoops = true;
        writeback = new EarlyWriteback(startWriteback);
    }

    /// Restarts the time-out of all I/O in progress.
    public void restartTimeouts() {
        watchdog.restart();
    }

    /// See [IoWatchdog#extend].
    public void extendTimeouts() {
        watchdog.extend();
    }

    /// Reports the I/O that has exceeded the time-out since the last call. It does not block.
    public void checkTimeouts() {
        watchdog.poll().ifPresent(late -> Thread.startVirtualThread(() -> report(late.range(), late.reason(), false)));
    }

    /// Applies the time-out to I/O on another file of the node, until the result is closed.
    public IoWatchdog.Operation watchFile(String name) {
        return watchdog.begin(name, Failure.NO_RANGE);
    }

    /// Returns the last request that failed.
    public Failure lastFailure() {
        return lastFailure;
    }

    /// Whether I/O that has exceeded the time-out, or was abandoned, has still not returned.
    public boolean hasOverdueRequests() {
        return watchdog.hasOverdueOperations();
    }

    /// Waits without a limit until [#hasOverdueRequests] is false.
    public void awaitOverdueRequests() {
        watchdog.awaitOverdueOperations();
    }

    /// Posts a failure. A secondary whose disk fails too could not take over, so it is flushed first: if that
    /// fails, the state machine drops the secondary and keeps the role.
    private void report(Failure range, String reason, boolean losesWrites) {
        prepareReport(range);
        post.accept(new Event.DiskFailed(reason, losesWrites));
    }

    private void prepareReport(Failure range) {
        lastFailure = range;
        if (hasSuccessor) {
            flushPeer.run();
        }
    }

    /// Reports an error if it shows that an image has lost data, and returns whether it does.
    public boolean reportDamage(BlockException error) {
        if (error.kind() != Kind.CORRUPT) {
            return false;
        }
        prepareReport(Failure.NO_RANGE);
        damage.report(error.getMessage());
        return true;
    }

    /// Whether an error shows that the disk is faulty, and not that the request was wrong.
    private static boolean isFault(BlockException error) {
        return switch (error.kind()) {
            case IO, NO_SPACE, READ_ONLY, CORRUPT, TIMEOUT, GONE -> !BadBlock.isCauseOf(error);
            case OUT_OF_RANGE, INVALID, UNSUPPORTED, DENIED, NO_MEMORY -> false;
        };
    }

    /// Repeats the last request that failed without changing the disk's content, and flushes. No other
    /// request is in flight.
    ///
    /// @param imageTest repeats what has failed below the checksums, where this test must skip the bad blocks
    public void test(BlockDevice disk, IoAction<BlockException> imageTest) throws BlockException {
        try {
            disk.flush();
        } catch (BlockException e) {
            // A write with FUA or an image's metadata may have hit the failure first, and reopening hides it.
            if (!reportDamage(e)) {
                post.accept(new Event.DiskFailed(e.getMessage(), true));
            }
            throw e;
        }
        imageTest.run();
        Failure failure = lastFailure;
        long length = Math.min(failure.length(), disk.size() - failure.offset());
        // A write may have failed in any part of its range.
        for (long done = 0; done < length; done += TEST_BYTES) {
            ByteBuffer bytes = ByteBuffer.allocate((int) Math.min(TEST_BYTES, length - done));
            if (BadBlock.tryRead(disk::read, failure.offset() + done, bytes) && failure.write()) {
                disk.write(failure.offset() + done, bytes, WriteFlag.NONE);
            }
        }
        disk.flush();
    }

    /// Returns a device that passes requests to `disk` until it is abandoned.
    public Device watch(BlockDevice disk) {
        return new Device(disk);
    }

    /// The disk as one `DataPath` uses it, and the guard for that path's other I/O.
    public final class Device extends FilterDevice implements Startable, IoGuard {
        private final String name = description();
        private final Abandonment calls = new Abandonment();

        /// Limits the calls that sync on a platform thread, which saves the two wake-ups of a virtual one.
        private final Semaphore syncThreads = new Semaphore(8);

        private Device(BlockDevice disk) {
            super(disk);
        }

        /// FUA is native, so that no gate above turns a durable write into two round trips.
        @Override
        public Capabilities capabilities() {
            return child.capabilities().withFua(Support.NATIVE);
        }

        /// Fails the requests that wait for the disk, and all later ones.
        public void abandon() {
            calls.abandon(new BlockException(Kind.GONE, "%s: this node no longer serves the disk".formatted(name)));
        }

        /// Requests run on virtual threads or on those of an event loop. The node's own work is not abandoned.
        @Override
        public void run(String subject, IoAction<BlockException> io) throws BlockException {
            if (Thread.currentThread().isVirtual() || LoopThreads.isCurrent()) {
                new Call(watchFile(subject), io).startSyncing().join(true);
                return;
            }
            try (var _ = watchFile(subject)) {
                io.run();
            }
        }

        /// Returns a view whose read errors are only thrown. A read that times out is still reported.
        public BlockDevice unreported() {
            return new FilterDevice(this) {
                @Override
                public void read(long offset, ByteBuffer target) throws BlockException {
                    readUnreported(new Failure(offset, target.remaining(), false), target);
                }

                @Override
                public boolean readNow(long offset, ByteBuffer target) {
                    return Device.this.readNow(offset, target);
                }
            };
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            Failure range = new Failure(offset, target.remaining(), false);
            try {
                readUnreported(range, target);
            } catch (BlockException e) {
                failed(range, e);
                throw e;
            }
        }

        private void readUnreported(Failure range, ByteBuffer target) throws BlockException {
            long offset = range.offset();
            if (!isAbandonable) {
                start(range, PageCache.inheriting(() -> child.read(offset, target))::run)
                        .join(false);
                return;
            }
            // An abandoned read must not fill a buffer that its caller has reused. Its own is not returned to the pool.
            ByteBuffer own = BUFFERS.take(target.remaining());
            start(range, PageCache.inheriting(() -> child.read(offset, own))::run)
                    .join(true);
            target.put(own.flip());
            BUFFERS.release(own);
        }

        @Override
        public Pending startRead(long offset, ByteBuffer target) {
            return () -> read(offset, target.duplicate());
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            startWrite(offset, source, flags).await();
            source.position(source.limit());
        }

        @Override
        public Pending startWrite(long offset, ByteBuffer source, Set<WriteFlag> flags) {
            Write write = new Write(offset, source);
            return flags.contains(WriteFlag.FUA)
                    ? startSyncing(write.range, () -> write.runBlocking(true))
                    : start(write.range, () -> write.runBlocking(false));
        }

        @Override
        public Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
            RecordedWrite call = new RecordedWrite(new Write(offset, source));
            record.addWrite(call);
            return call;
        }

        /// One write. If it can be abandoned, it copies the buffer, which its caller may reuse for another volume.
        private final class Write {
            private final boolean copies = isAbandonable && !WriteBatch.isCurrent();
            private final Failure range;
            private final ByteBuffer data;

            Write(long offset, ByteBuffer source) {
                range = new Failure(offset, source.remaining(), true);
                data = copies
                        ? BUFFERS.take(source.remaining())
                                .put(source.duplicate())
                                .flip()
                        : source.duplicate();
            }

            void runBlocking(boolean isDurable) throws BlockException {
                child.write(range.offset(), data, WriteFlag.NONE);
                end(isDurable);
            }

            boolean runCached() throws BlockException {
                boolean isCached = WriteBatch.writeCached(child, range.offset(), data);
                if (isCached) {
                    end(false);
                }
                return isCached;
            }

            private void end(boolean isDurable) {
                if (copies) {
                    BUFFERS.release(data);
                }
                if (!isDurable) {
                    wroteCached(range);
                }
            }
        }

        /// A write that an event loop makes, unless the disk declines it.
        private final class RecordedWrite extends Call implements WriteRecord.Step {
            private final Write write;

            RecordedWrite(Write write) {
                super(watchdog.begin(name, write.range), () -> write.runBlocking(false));
                this.write = write;
            }

            @Override
            public boolean runNow() {
                try {
                    if (!calls.isAbandoned() && write.runCached()) {
                        complete(null);
                        return true;
                    }
                } catch (BlockException | RuntimeException | Error e) {
                    complete(e);
                }
                return false;
            }

            @Override
            public void runElsewhere() {
                if (!isDone()) {
                    var _ = startOn(Thread::startVirtualThread);
                }
            }
        }

        /// Blocking I/O, which the [IoWatchdog] times until it ends.
        private class Call extends BackgroundCall<Boolean> implements Pending {
            private final IoWatchdog.Operation operation;

            Call(IoWatchdog.Operation operation, IoAction<BlockException> io) {
                super(() -> {
                    calls.throwIfAbandoned();
                    io.run();
                    return true;
                });
                this.operation = operation;
            }

            /// A secondary abandons nothing, so its [WriteBatch] does the I/O itself.
            Call startOn(Executor threads) {
                if (WriteBatch.isCurrent()) {
                    run();
                } else {
                    threads.execute(this);
                }
                return this;
            }

            Call startSyncing() {
                return startOn(call -> IoPool.start(syncThreads, call));
            }

            @Override
            protected void complete(@Nullable Throwable outcome) {
                operation.close();
                super.complete(outcome);
            }

            /// Waits for a request to the disk, and reports its failure.
            @Override
            public void await() throws BlockException {
                try {
                    join(true);
                } catch (BlockException e) {
                    failed(operation.range(), e);
                    throw e;
                }
            }

            /// Waits for the I/O, and throws its failure.
            void join(boolean mayAbandon) throws BlockException {
                if (mayAbandon && !calls.await(this)) {
                    operation.abandon();
                    calls.throwIfAbandoned();
                }
                var _ = this.<BlockException>join();
            }
        }

        private void wroteCached(Failure range) {
            EarlyWriteback early = writeback;
            if (early != null) {
                early.count(range.length());
            }
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            startZero(offset, length, flags).await();
        }

        @Override
        public Pending startZero(long offset, long length, Set<WriteFlag> flags) {
            Failure range = firstPart(offset, length, true);
            IoAction<BlockException> zero = () -> child.zero(offset, length, WriteFlag.without(flags, WriteFlag.FUA));
            return flags.contains(WriteFlag.FUA) ? startSyncing(range, zero) : start(range, zero);
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            start(firstPart(offset, length, true), () -> child.discard(offset, length))
                    .await();
        }

        @Override
        public void flush() throws BlockException {
            startFlush().await();
        }

        @Override
        public Pending startFlush() {
            return startSyncing(Failure.NO_RANGE, () -> {});
        }

        /// Starts I/O that a flush follows.
        private Call startSyncing(Failure range, IoAction<BlockException> io) {
            IoWatchdog.Operation operation = watchdog.begin(name, range);
            IoAction<BlockException> both = () -> {
                io.run();
                operation.beginFlush();
                child.flush();
            };
            IoAction<BlockException> durableWrite = () -> DurableWrite.run(range.offset(), range.length(), both);
            return new Call(operation, range.write() ? durableWrite : both).startSyncing();
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            AtomicReference<List<Extent>> extents = new AtomicReference<>(List.of());
            start(firstPart(offset, length, false), () -> extents.set(child.extents(offset, length)))
                    .await();
            return Objects.requireNonNull(extents.get());
        }

        private static Failure firstPart(long offset, long length, boolean write) {
            return new Failure(offset, Math.min(length, TEST_BYTES), write);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            int position = target.position();
            try (var _ = watchdog.begin(name, new Failure(offset, target.remaining(), false))) {
                return !calls.isAbandoned() && child.readNow(offset, target);
            } catch (BlockException _) {
                // The blocking read reports the failure, on a thread that can wait for a role change.
                target.position(position);
                return false;
            }
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            if (hasSuccessor || calls.isAbandoned() || (sharesEventLoops && !WriteBatch.isCurrent())) {
                return false;
            }
            Failure range = new Failure(offset, source.remaining(), true);
            try (var _ = watchdog.begin(name, range)) {
                boolean written = child.writeNow(offset, source);
                if (written) {
                    wroteCached(range);
                }
                return written;
            } catch (BlockException e) {
                failed(range, e);
                throw e;
            }
        }

        private Call start(Failure range, IoAction<BlockException> io) {
            return new Call(watchdog.begin(name, range), io).startOn(Thread::startVirtualThread);
        }

        private void failed(Failure range, BlockException error) {
            boolean losesWrites = range.length() == 0 || Flusher.isPermanent(error);
            boolean isFull = mayBeFull && error.kind() == Kind.NO_SPACE && range.write() && !losesWrites;
            if (!calls.isAbandoned() && isFault(error) && !isFull && !reportDamage(error)) {
                report(range, error.getMessage(), losesWrites);
            }
        }
    }
}
