package dev.lockstep.repagent.hub;

import java.nio.ByteBuffer;
import java.util.List;

/// A write to a volume.
///
/// @param volume the volume number
/// @param data `length` bytes, or empty for zeroes
record VolumeChange(int volume, long offset, long length, ByteBuffer data) {
    /// Returns the size of the data of some changes. Zeroes have none.
    static long dataBytes(List<VolumeChange> changes) {
        return changes.stream().mapToLong(change -> change.data.remaining()).sum();
    }
}
