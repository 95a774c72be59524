package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.journal.SavedRun;
import java.nio.ByteBuffer;
import java.util.Comparator;
import java.util.List;

/// A write to a volume.
///
/// @param volume the volume number
/// @param data `length` bytes, or empty for zeroes
public record VolumeChange(int volume, long offset, long length, ByteBuffer data) {
    /// Estimates the space that some changes need, with the journal's metadata. A cluster counts once, and zeroes
    /// free as much in the image as they add to the journal.
    public static long spaceBytes(List<VolumeChange> changes) {
        long clusters = 1;
        long end = 0;
        for (VolumeChange change : changes.stream()
                .filter(each -> each.data.hasRemaining())
                .sorted(Comparator.comparingLong(each -> each.key(0)))
                .toList()) {
            long first = Math.max(end, change.key(0));
            end = Math.max(end, change.key(change.length - 1) + 1);
            clusters += end - first;
        }
        return (clusters + clusters / 32) * SavedRun.CLUSTER_BYTES;
    }

    private long key(long position) {
        return SavedRun.key(volume, (offset + position) / SavedRun.CLUSTER_BYTES);
    }
}
