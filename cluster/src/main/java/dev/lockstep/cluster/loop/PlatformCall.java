package dev.lockstep.cluster.loop;

import dev.lockstep.block.file.IoPool;
import java.io.IOException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;

/// Work on files that runs on a platform thread. On a file system that hangs, a virtual thread would pin one of the
/// few carriers that the whole service needs.
///
/// @hidden
@FunctionalInterface
public interface PlatformCall<T> {
    T run() throws IOException, InterruptedException;

    /// Runs a call and waits for it. An interrupt ends the wait, and the call continues.
    static <T> T await(PlatformCall<T> call) throws IOException, InterruptedException {
        FutureTask<T> task = new FutureTask<>(call::run);
        IoPool.start(task);
        try {
            return task.get();
        } catch (ExecutionException e) {
            switch (e.getCause()) {
                case IOException cause -> throw cause;
                case RuntimeException cause -> throw cause;
                case null, default -> throw new IOException(e.getCause());
            }
        }
    }
}
