package dev.lockstep.nbd.server.transmission;

/// An event loop whose threads can execute blocking work, and are replaced if they hang.
public interface BlockingJobs {
    /// Runs a step directly after the current event or task, when no code of Netty is on the stack.
    void defer(Runnable step);

    /// Whether another thread would take over a call that hangs. That ends when the loop shuts down.
    boolean watchesCalls();

    /// Begins a call that may hang, and returns its number. Only a deferred step may call this.
    ///
    /// @param takeOver runs on the loop in place of the rest of the step, if the call hangs
    long beginCall(Runnable takeOver);

    /// See [dev.lockstep.unix.LoopThreads#endCall].
    boolean endCall(long call);

    /// Runs `work` outside the loop, and afterwards `then` on it. Called on the loop.
    ///
    /// @param work must neither allocate nor release Netty's buffers, whose caches belong to the loop
    /// @return false if no thread is available
    boolean offer(Runnable work, Runnable then);
}
