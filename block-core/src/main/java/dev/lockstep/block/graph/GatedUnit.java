package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CompressedTarget.Compressed;

/// A compressed cluster. It counts as in flight only while it is stored, because the caller may first wait for
/// other requests.
///
/// @param child the device for which it was compressed
record GatedUnit(Gate gate, Child child, long offset, long length, Compressed unit) implements Compressed {
    @Override
    public void store() throws BlockException {
        Child now = gate.enter();
        try {
            if (!now.device().equals(child.device())) {
                throw new BlockException(
                        Kind.GONE,
                        "%s: it was replaced".formatted(child.device().description()));
            }
            now.store(offset, length, unit);
        } finally {
            gate.leave();
            gate.reportChange(offset, length);
        }
    }

    @Override
    public void close() {
        unit.close();
    }
}
