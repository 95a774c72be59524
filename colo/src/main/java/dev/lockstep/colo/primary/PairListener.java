package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent;

/// Receives the failures of a [PairDevice]. Its methods run on the threads of requests and must not
/// block.
///
/// @hidden
public interface PairListener {
    /// The type of a failed request.
    enum Operation {
        /// A write, zero or discard, or a step of a copy.
        WRITE,
        /// A flush.
        FLUSH
    }

    /// A request that failed; a flush has no range.
    record Failure(Operation operation, long offset, long length, BlockException cause) {
        /// Returns the QMP event for this failure.
        ///
        /// @param node the name of the disk that failed
        QuorumEvent of(String node) {
            return new QuorumEvent.ReportBad(
                    QuorumEvent.Operation.valueOf(operation.name()), cause.getMessage(), node, offset, length);
        }
    }

    /// Called once per attached peer, when a request to it fails. Its gate has been failed, and writes
    /// wait for [PairDevice#permit].
    void peerFailed(Gate peer, Failure failure);

    /// Called when the local disk fails a request, before the guest receives the error. The disks may
    /// differ until [PairDevice#reconcile] has run.
    void localFailed(Failure failure);
}
