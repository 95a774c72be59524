package dev.lockstep.nbd.server;

/// A fault that is active on a server.
public interface InjectedFault {
    /// Returns the number of requests that matched, including those that are being delayed.
    long hits();

    /// Removes the fault. Requests that it is delaying continue immediately.
    void remove();
}
