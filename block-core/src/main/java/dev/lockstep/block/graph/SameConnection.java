package dev.lockstep.block.graph;

import dev.lockstep.block.IoAction;
import java.util.function.BooleanSupplier;

/// Keeps a remote device from sending the current thread's requests on a new connection, which may lead to another
/// disk. Such a request fails once the device has reconnected, so that the caller can check the disk first.
public final class SameConnection {
    private static final ScopedValue<BooleanSupplier> HAS_RECONNECTED = ScopedValue.newInstance();

    private SameConnection() {}

    /// Runs requests on the current thread.
    ///
    /// @param hasReconnected whether the device has a connection that the caller has not checked; it must not block
    public static <X extends Exception> void run(BooleanSupplier hasReconnected, IoAction<X> requests) throws X {
        boolean _ = ScopedValue.where(HAS_RECONNECTED, hasReconnected).call(() -> {
            requests.run();
            return true;
        });
    }

    public static boolean isRequired() {
        return HAS_RECONNECTED.isBound();
    }

    /// Whether a connection that the device has already chosen may be a new one.
    public static boolean isViolated() {
        return isRequired() && HAS_RECONNECTED.get().getAsBoolean();
    }
}
