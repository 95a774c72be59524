package dev.lockstep.colo.tracking;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.block.quorum.QuorumEvent.Operation;

/// Receives the failures of a `PairDevice`. Its methods run on the threads of requests and must not
/// block.
public interface PairListener {
    /// A request that failed; a flush has no range.
    record Failure(Operation operation, long offset, long length, BlockException cause) {
        /// Returns the QMP event for this failure.
        ///
        /// @param node the name of the disk that failed
        public QuorumEvent of(String node) {
            return new QuorumEvent.ReportBad(operation, cause.getMessage(), node, offset, length);
        }
    }

    /// Called once per attached peer, when a request to it fails. Its gate has been failed, and writes
    /// wait for `PairDevice.permit`.
    void peerFailed(AttachedPeer peer, Failure failure);

    /// Called when the local disk fails a write or a flush, before the guest receives the error. The disks may
    /// differ until `PairDevice.reconcile` has run. Also called for a read that a peer has answered instead.
    void localFailed(Failure failure);

    /// Called when the local disk of a volume with members lacks the space to stay equal to the others.
    default void localFull(Failure failure) {
        localFailed(failure);
    }

    /// Called when a write fails because too few members have space for it. All disks are equal.
    default void rejected(Failure failure) {
        localFailed(failure);
    }
}
