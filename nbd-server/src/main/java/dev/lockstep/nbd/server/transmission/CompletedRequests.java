package dev.lockstep.nbd.server.transmission;

import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// The completed requests that wait for the event loop: an intrusive lock-free stack that any thread pushes onto
/// and the loop takes as a whole.
final class CompletedRequests {
    private final AtomicReference<@Nullable Request> top = new AtomicReference<>();

    /// Adds a request.
    ///
    /// @return whether the stack was empty, so that the loop must be woken
    boolean push(Request request) {
        while (true) {
            Request below = top.get();
            request.next = below;
            if (top.compareAndSet(below, request)) {
                return below == null;
            }
        }
    }

    /// Removes all requests, and returns them linked in the order in which they were pushed.
    @Nullable
    Request takeAll() {
        Request newest = top.getAndSet(null);
        @Nullable Request reversed = null;
        while (newest != null) {
            Request older = newest.next;
            newest.next = reversed;
            reversed = newest;
            newest = older;
        }
        return reversed;
    }
}
