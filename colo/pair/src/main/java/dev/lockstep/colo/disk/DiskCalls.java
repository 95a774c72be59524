package dev.lockstep.colo.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DedicatedThread;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Waiter;
import dev.lockstep.block.file.IoCall;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.colo.disk.IoGuard.Io;
import dev.lockstep.unix.JobCarrier;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;

/// Chooses the thread for the blocking I/O of a [WatchedDisk], so that the caller can abandon it. Thread-safe.
///
/// A secondary abandons nothing, so its [DedicatedThread] does the I/O itself. So does the [JobCarrier] of a client's
/// lone request, while that is parked. Otherwise cached writes share the thread of the [DiskWriter], and any other
/// call has its own.
final class DiskCalls {
    private final String name;
    private final BiConsumer<WatchedDisk.Failure, BlockException> onFailure;
    private final Set<Waiter> waiters = ConcurrentHashMap.newKeySet();
    private final DiskWriter writer = new DiskWriter();

    /// Limits the calls that have a platform thread.
    private final Semaphore syncThreads = new Semaphore(8);

    private volatile boolean abandoned;

    /// @param onFailure runs on the thread that awaits a call
    DiskCalls(String name, BiConsumer<WatchedDisk.Failure, BlockException> onFailure) {
        this.name = name;
        this.onFailure = onFailure;
    }

    /// Fails the calls that are awaited, and all later ones.
    void abandon() {
        abandoned = true;
        waiters.forEach(Waiter::wake);
    }

    boolean isAbandoned() {
        return abandoned;
    }

    Call start(IoWatchdog.Operation operation, Io io) {
        return execute(new Call(operation, io), Thread::startVirtualThread);
    }

    /// Starts I/O that syncs. A virtual thread would pass the sync on, which costs two more wake-ups.
    Call startSyncing(IoWatchdog.Operation operation, Io io) {
        return execute(new Call(operation, io), call -> IoPool.start(syncThreads, call));
    }

    /// Starts a write that needs no sync.
    ///
    /// @param cached the form for the [DiskWriter]; if it returns false, `blocking` runs
    Call startCached(IoWatchdog.Operation operation, Io blocking, IoCall<Boolean> cached) {
        CachedWrite write = new CachedWrite(operation, blocking, cached);
        return execute(write, _ -> writer.start(write));
    }

    private Call execute(Call call, Executor ownThread) {
        if (DedicatedThread.isCurrent()) {
            call.run();
        } else {
            JobCarrier.startCall(call, ownThread);
        }
        return call;
    }

    private BlockException gone() {
        return new BlockException(BlockException.Kind.GONE, "%s: this node no longer serves the disk".formatted(name));
    }

    private final class CachedWrite extends Call implements DiskWriter.Write {
        private final IoCall<Boolean> cached;

        CachedWrite(IoWatchdog.Operation operation, Io blocking, IoCall<Boolean> cached) {
            super(operation, blocking);
            this.cached = cached;
        }

        @Override
        public boolean runCached() {
            try {
                if (abandoned || !cached.run()) {
                    return false;
                }
                complete(null);
            } catch (BlockException | RuntimeException | Error e) {
                complete(e);
            }
            return true;
        }
    }

    /// Blocking I/O. One thread at a time waits for it.
    class Call implements Runnable, Pending {
        private final IoWatchdog.Operation operation;
        private final Io io;
        private final Waiter waiter = new Waiter();
        private volatile boolean done;

        /// Written before `done`.
        private @Nullable Throwable failure;

        Call(IoWatchdog.Operation operation, Io io) {
            this.operation = operation;
            this.io = io;
        }

        @Override
        public void run() {
            try {
                if (abandoned) {
                    throw gone();
                }
                io.run();
                complete(null);
            } catch (BlockException | RuntimeException | Error e) {
                complete(e);
            }
        }

        void complete(@Nullable Throwable outcome) {
            operation.close();
            failure = outcome;
            done = true;
            waiter.wake();
        }

        /// Waits for a request to the disk, and reports its failure.
        @Override
        public void await() throws BlockException {
            try {
                join(true);
            } catch (BlockException e) {
                onFailure.accept(operation.range(), e);
                throw e;
            }
        }

        /// Waits for the I/O, and throws its failure.
        void join(boolean abandonable) throws BlockException {
            if (!done) {
                park(abandonable);
            }
            switch (failure) {
                case null -> {}
                case BlockException e -> throw e;
                case RuntimeException e -> throw e;
                default -> throw (Error) failure;
            }
        }

        private void park(boolean abandonable) throws BlockException {
            waiters.add(waiter);
            boolean _ = waiter.await(() -> done || (abandoned && abandonable), Waiter.UNLIMITED);
            waiters.remove(waiter);
            if (!done) {
                operation.abandon();
                throw gone();
            }
        }
    }
}
