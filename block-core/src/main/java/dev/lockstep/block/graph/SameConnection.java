package dev.lockstep.block.graph;

/// Keeps a remote device from repeating the current thread's requests on a new connection, which may lead to another
/// disk. Such a request fails once the device has reconnected, so that the caller can check the disk first.
///
/// @hidden
public final class SameConnection {
    private static final ScopedValue<Boolean> REQUIRED = ScopedValue.newInstance();

    private SameConnection() {}

    /// The requests that must not be repeated.
    @FunctionalInterface
    public interface Requests<X extends Exception> {
        void run() throws X;
    }

    public static <X extends Exception> void run(Requests<X> requests) throws X {
        boolean _ = ScopedValue.where(REQUIRED, true).call(() -> {
            requests.run();
            return true;
        });
    }

    public static boolean isRequired() {
        return REQUIRED.isBound();
    }
}
