package dev.lockstep.colo.machine;

import java.util.Optional;

/// The client group that may write to the volume.
///
/// A group is the set of client connections of one host that acquired ownership together.
///
/// @param term increases by at least one with each change of owner
public record Ownership(long term, Nonce group) {
    /// Returns the ownership with the higher term; `ours` if the terms are equal.
    public static Optional<Ownership> newer(Optional<Ownership> ours, Optional<Ownership> theirs) {
        return termOf(theirs) > termOf(ours) ? theirs : ours;
    }

    /// Returns the term of an ownership, or 0 if there has been none.
    public static long termOf(Optional<Ownership> ownership) {
        return ownership.map(Ownership::term).orElse(0L);
    }
}
