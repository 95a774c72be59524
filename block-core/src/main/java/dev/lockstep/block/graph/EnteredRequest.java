package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;

/// An asynchronous request, which counts as in flight through its gate until it has been awaited.
///
/// @param changedBytes 0 unless it changes data
record EnteredRequest(Gate gate, Pending request, long offset, long changedBytes) implements Pending {
    @Override
    public void await() throws BlockException {
        try {
            request.await();
        } finally {
            gate.uncount();
            gate.reportChange(offset, changedBytes);
        }
    }
}
