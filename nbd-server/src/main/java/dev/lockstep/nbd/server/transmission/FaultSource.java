package dev.lockstep.nbd.server.transmission;

import dev.lockstep.nbd.ReceivedRequest;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Selects the requests into which a server injects faults. Called on the event loop.
public interface FaultSource {
    /// Returns the listener for the headers of all requests, or null if there is none.
    @Nullable
    Consumer<ReceivedRequest> observer();

    /// Returns the fault for a request, or null if there is none.
    ///
    /// @param command the request's `NbdProtocol.CMD_*` number
    @Nullable
    Verdict decide(int command, long offset, long length);

    /// What happens to the reply of a request.
    enum Reply {
        NORMAL,
        ERROR,
        DROPPED,
        TRUNCATED,
        CORRUPTED
    }

    /// The fault for one request.
    ///
    /// @param delay blocks the request's thread before the request is executed
    /// @param reachesDevice whether the request is executed
    /// @param argument the error number, the length of a truncated reply, or the position of the corrupted byte
    record Verdict(Runnable delay, boolean reachesDevice, Reply reply, int argument) {}
}
