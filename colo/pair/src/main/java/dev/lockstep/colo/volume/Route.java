package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.colo.machine.Nonce;
import java.util.List;
import java.util.function.BooleanSupplier;

/// A way to the primary's disks, valid until that primary stops serving or cannot be reached.
public interface Route {
    /// The `heldTerm` of a new group that must not depose a host which is writing. The previous release takes it for 0.
    long UNLESS_IN_USE = -1;

    /// A channel on which one client group writes.
    ///
    /// @param disks a device for each disk, which fails once another channel has been opened
    record Writer(long term, List<? extends BlockDevice> disks) {}

    /// Returns a device for the reads, flushes and block status of a disk. It may block to connect.
    BlockDevice reader(int disk) throws BlockException;

    /// Makes a group the owner, and opens a channel for it after all earlier channels are fenced and drained.
    ///
    /// @param host the name of the group's host; empty if it has none
    /// @param heldTerm the term in which the group has been the owner; 0 or [#UNLESS_IN_USE] if it never was
    /// @throws BlockException with the kind `DENIED` if the group has lost ownership, or `READ_ONLY` if the host is
    ///     not among the volume's writers
    Writer openWriter(String host, Nonce group, long heldTerm) throws BlockException;

    /// Called when the last writing client of this host has left, so the volume is no longer in use. It does not block.
    default void writersLeft() {}

    /// Called when a group has acquired the volume for the first time in this process. It does not block.
    ///
    /// @param host the member name of this host; empty if it has none
    /// @param isOwner whether the group still owns the volume
    default void ownerArrived(String host, BooleanSupplier isOwner) {}

    /// Whether requests may be tried without blocking, because the disks are on this host.
    boolean isLocal();

    /// Whether the error of a request is the primary's answer. Otherwise the request is sent again. It may block.
    ///
    /// @param device the device of this route that failed
    boolean confirmsFailure(BlockDevice device, BlockException error);
}
