package dev.lockstep.colo.disk;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteBatch;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.file.IoCall;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.colo.disk.IoGuard.Io;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;

/// Chooses the thread for the blocking I/O of a [WatchedDisk], so that the caller can abandon it. Thread-safe.
///
/// A secondary abandons nothing, so its [WriteBatch] does the I/O itself. Otherwise cached writes share the thread of
/// the [DiskWriter], and any other call has its own.
final class DiskCalls {
    private final String name;
    private final BiConsumer<WatchedDisk.Failure, BlockException> onFailure;
    private final AbandonableCalls awaited = new AbandonableCalls();
    private final DiskWriter writer = new DiskWriter();

    /// Limits the calls that have a platform thread.
    private final Semaphore syncThreads = new Semaphore(8);

    /// @param onFailure runs on the thread that awaits a call
    DiskCalls(String name, BiConsumer<WatchedDisk.Failure, BlockException> onFailure) {
        this.name = name;
        this.onFailure = onFailure;
    }

    /// Fails the calls that are awaited, and all later ones.
    void abandon() {
        awaited.abandon(new BlockException(
                BlockException.Kind.GONE, "%s: this node no longer serves the disk".formatted(name)));
    }

    boolean isAbandoned() {
        return awaited.isAbandoned();
    }

    Call start(IoWatchdog.Operation operation, Io io) {
        return execute(new Call(operation, io), Thread::startVirtualThread);
    }

    /// Starts I/O that syncs. A virtual thread would pass the sync on, which costs two more wake-ups.
    Call startSyncing(IoWatchdog.Operation operation, Io io) {
        return execute(new Call(operation, io), call -> IoPool.start(syncThreads, call));
    }

    private Call execute(Call call, Executor ownThread) {
        if (WriteBatch.isCurrent()) {
            call.run();
        } else {
            ownThread.execute(call);
        }
        return call;
    }

    /// A write that needs no sync. The caller starts it, or adds it to a [WriteRecord].
    final class CachedWrite extends Call implements DiskWriter.Write, WriteRecord.Step {
        private final IoCall<Boolean> cached;

        /// @param cached the form that does not block; if it returns false, `blocking` runs
        CachedWrite(IoWatchdog.Operation operation, Io blocking, IoCall<Boolean> cached) {
            super(operation, blocking);
            this.cached = cached;
        }

        Call start() {
            return execute(this, _ -> writer.start(this));
        }

        @Override
        public boolean runNow() {
            return runCached() && failure() == null;
        }

        @Override
        public void runElsewhere() {
            if (!isDone()) {
                var _ = start();
            }
        }

        @Override
        public boolean runCached() {
            try {
                if (isAbandoned() || !cached.run()) {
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
    class Call extends BackgroundCall implements Pending {
        private final IoWatchdog.Operation operation;

        Call(IoWatchdog.Operation operation, Io io) {
            super(() -> {
                awaited.throwIfAbandoned();
                io.run();
            });
            this.operation = operation;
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
                onFailure.accept(operation.range(), e);
                throw e;
            }
        }

        /// Waits for the I/O, and throws its failure.
        void join(boolean abandonable) throws BlockException {
            if (abandonable && !awaited.join(this)) {
                operation.abandon();
                awaited.throwIfAbandoned();
            }
            this.<BlockException>join();
        }
    }
}
