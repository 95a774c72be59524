package dev.lockstep.nbd.server.transmission;

/// An event loop whose threads can execute blocking work.
///
/// @hidden
public interface BlockingJobs {
    /// Runs `work` outside the loop, and afterwards `then` on it. Called on the loop.
    ///
    /// @param work must neither allocate nor release Netty's buffers, whose caches belong to the loop
    /// @return false if no thread is available
    boolean offer(Runnable work, Runnable then);
}
