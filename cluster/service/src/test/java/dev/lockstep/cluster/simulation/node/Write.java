package dev.lockstep.cluster.simulation.node;

import java.util.Optional;

/// A change of a range of a disk.
///
/// @param data empty for zeroes. It is never changed
record Write(long offset, long length, Optional<byte[]> data) {
    static Write of(long offset, byte[] data) {
        return new Write(offset, data.length, Optional.of(data));
    }

    long end() {
        return offset + length;
    }

    boolean overlaps(Write other) {
        return offset < other.end() && other.offset < end();
    }
}
