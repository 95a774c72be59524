package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;

/// An asynchronous request, which counts as in flight through its gate until it has been awaited.
record EnteredRequest(Gate gate, Pending request) implements Pending {
    @Override
    public void await() throws BlockException {
        try {
            request.await();
        } finally {
            gate.uncount();
        }
    }
}
