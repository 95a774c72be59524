package dev.lockstep.colo.machine;

import java.util.Set;

/// What must have happened before a primary acknowledges a write or a flush.
///
/// It depends on what is durable.
///
/// @param holds whether nothing is acknowledged
/// @param sessions the sessions whose peers must have completed the request, besides the local disk
public record Acknowledgement(boolean holds, Set<Nonce> sessions) {
    /// The local disk has completed the request.
    public static final Acknowledgement LOCAL_ONLY = new Acknowledgement(false, Set.of());

    /// Nothing is acknowledged.
    public static final Acknowledgement HOLD = new Acknowledgement(true, Set.of());

    public Acknowledgement {
        sessions = Set.copyOf(sessions);
    }

    /// Whether the local disk alone suffices.
    public boolean isLocalOnly() {
        return !holds && sessions.isEmpty();
    }
}
