package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import java.util.concurrent.atomic.AtomicBoolean;

/// One attachment of a peer: its gate, and whether it has been lost. A peer that returns gets a new
/// instance.
final class AttachedPeer {
    final Gate gate;

    /// Whether the peer is in sync, apart from requests in flight.
    volatile boolean inSync;

    /// Whether every write that the peer has missed is left to its resync. Only then does a flush on both nodes
    /// show that the peer has the other writes.
    volatile boolean hasRecentWrites;

    private final AtomicBoolean lost = new AtomicBoolean();

    AttachedPeer(Gate gate) {
        this.gate = gate;
    }

    /// Marks the peer as lost after a failed request. Only the first failure is reported to the
    /// listener.
    void lose(PairListener.Failure failure, PairListener listener) {
        if (lose(failure.cause())) {
            listener.peerFailed(gate, failure);
        }
    }

    /// Fails the peer's gate, so that requests in flight end soon and no later one succeeds.
    /// Thread-safe.
    ///
    /// @return whether this was the first call
    boolean lose(BlockException cause) {
        gate.fail(cause);
        return lost.compareAndSet(false, true);
    }
}
