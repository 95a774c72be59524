package dev.lockstep.block;

/// A request in flight.
///
/// The submitter must call [#await] exactly once, even after another failure. The device owns the request's buffer
/// until that call returns.
public interface Pending {
    /// A request that has already succeeded.
    Pending DONE = () -> {};

    /// Waits for the request to complete.
    ///
    /// @throws BlockException if it failed
    void await() throws BlockException;

    /// Returns this request with an action that runs after it has been awaited, whatever its outcome.
    default Pending andFinally(Runnable action) {
        return () -> {
            try {
                await();
            } finally {
                action.run();
            }
        };
    }
}
