package dev.lockstep.colo.machine;

import java.util.Optional;

/// The client group that may write to the volume.
///
/// A group is the set of client connections of one host that acquired ownership together.
///
/// @param term increases by at least one with each change of owner
public record Ownership(long term, Nonce group) {
    private static final int TERMS_PER_EPOCH_BITS = 16;

    /// Returns the ownership of a group that is not the present owner; empty if that group has been deposed.
    ///
    /// @param heldTerm the term in which the group has been the owner; 0 if it never was
    /// @param epoch keeps the term of a new owner above all that an earlier epoch has granted and forgotten
    public static Optional<Ownership> grant(Optional<Ownership> present, Nonce group, long heldTerm, long epoch) {
        long term = termOf(present);
        if (heldTerm > 0) {
            return heldTerm <= term ? Optional.empty() : Optional.of(new Ownership(heldTerm, group));
        }
        return Optional.of(new Ownership(Math.max(term + 1, (epoch + 1) << TERMS_PER_EPOCH_BITS), group));
    }

    /// Returns the ownership with the higher term; `ours` if the terms are equal.
    public static Optional<Ownership> newer(Optional<Ownership> ours, Optional<Ownership> theirs) {
        return termOf(theirs) > termOf(ours) ? theirs : ours;
    }

    /// Returns the term of an ownership, or 0 if there has been none.
    public static long termOf(Optional<Ownership> ownership) {
        return ownership.map(Ownership::term).orElse(0L);
    }
}
