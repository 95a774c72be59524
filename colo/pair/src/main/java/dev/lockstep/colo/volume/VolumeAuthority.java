package dev.lockstep.colo.volume;

import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import java.util.Optional;

/// Keeps the history and the owner of a [PrimaryVolume]: the state machine of a pair, or the server of a quorum.
/// Thread-safe.
public interface VolumeAuthority {
    /// The stored state at one instant.
    ///
    /// @param isServing false while requests are held
    record View(Identity identity, Optional<Ownership> owner, boolean isServing) {}

    /// Returns the present state. It does not block.
    View view();

    /// Returns the generation of the present history. It does not block, and runs for each forwarded write.
    Nonce generation();

    /// Returns the membership record, which only a volume with members has. It does not block.
    default Optional<Membership> membership() {
        return Optional.empty();
    }

    /// Returns the owner. It does not block.
    Optional<Ownership> owner();

    /// Durably makes a group the owner, or returns why it cannot be.
    ///
    /// @param heldTerm the term in which the group has been the owner; 0 if it never was
    Optional<String> acquire(Nonce group, long heldTerm) throws InterruptedException;

    /// Waits until the failures that the disks have reported so far have taken effect.
    default void awaitHandled() {}

    /// Waits until the history shows each loss of acknowledged writes, and returns whether it does.
    default boolean awaitLossRecorded() {
        return true;
    }
}
