package dev.lockstep.repagent.agent;

import static dev.lockstep.repagent.Protocol.CLUSTER_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.intent.WriteIntentFile;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.stream.IntStream;

/// Ties a write-intent bitmap to its disk. This is the only check of a block device, which has no modification time. It
/// is stored before marks are cleared, so it is valid in all unmarked regions.
///
/// @param size the size over which the probes are spread; 0 if there are none
/// @param files a hash code of the identities of the disk's files; 0 if they are unknown
/// @param sums the checksums of evenly spaced clusters. On a large disk they avoid the partition tables at its ends
record DiskFingerprint(long size, int files, List<Integer> sums) {
    /// A bit of `files` that 0.2.0-beta7 may have set.
    private static final int IGNORED_BIT = 2;

    private static final int PROBES = 112;
    private static final int UNKNOWN = 0;
    private static final int ZEROES = 1;
    private static final int CHECKED_BYTES = Long.BYTES + Integer.BYTES + PROBES * Integer.BYTES;

    static final DiskFingerprint NONE = new DiskFingerprint(0, 0, Collections.nCopies(PROBES, UNKNOWN));

    /// Reads the components and their CRC-32C. A bitmap of an earlier release has [#NONE].
    static DiskFingerprint read(ByteBuffer from) {
        if (from.getInt(CHECKED_BYTES) != Digests.crc32c(from.slice(0, CHECKED_BYTES))) {
            return NONE;
        }
        return new DiskFingerprint(
                from.getLong(),
                from.getInt() & ~IGNORED_BIT,
                IntStream.range(0, PROBES).mapToObj(_ -> from.getInt()).toList());
    }

    void write(ByteBuffer to) {
        sums.forEach(to.putLong(size).putInt(files)::putInt);
        to.putInt(Digests.crc32c(to.slice(0, CHECKED_BYTES)));
    }

    DiskFingerprint withFiles(int identity) {
        return new DiskFingerprint(size, identity, sums);
    }

    /// Reads the probes in some regions again, or all of them for another size.
    DiskFingerprint update(Volume volume, int identity, ClusterBitmap regions) {
        long bytes = volume.size;
        List<Integer> next = new ArrayList<>(bytes == size ? sums : NONE.sums);
        // Each further read of a failing drive could add a long delay.
        boolean isReadable = true;
        for (int probe = 0; probe < Math.min(PROBES, Volume.clusterAfter(bytes)); probe++) {
            long at = offset(probe, bytes);
            if (bytes != size || regions.get(at / WriteIntentFile.REGION_BYTES)) {
                next.set(probe, isReadable ? sum(volume, at, bytes) : UNKNOWN);
                isReadable = next.get(probe) != UNKNOWN;
            }
        }
        return new DiskFingerprint(bytes, identity, next);
    }

    private static long offset(int probe, long bytes) {
        long clusters = Volume.clusterAfter(bytes);
        return (2 * probe + 1) * clusters / (2 * Math.min(PROBES, clusters)) * CLUSTER_BYTES;
    }

    private static int sum(Volume volume, long offset, long bytes) {
        ByteBuffer cluster = ByteBuffer.allocate((int) Math.min(CLUSTER_BYTES, bytes - offset));
        try {
            volume.disk.read(offset, cluster.duplicate());
        } catch (BlockException _) {
            return UNKNOWN;
        }
        return Zeroes.fill(cluster) ? ZEROES : Digests.crc32c(cluster) | 2;
    }

    /// Whether a disk has differences that its marks do not explain.
    boolean isContradictedBy(Volume volume) {
        for (int probe = 0; size <= volume.size && probe < Math.min(PROBES, Volume.clusterAfter(size)); probe++) {
            long at = offset(probe, size);
            long region = at / WriteIntentFile.REGION_BYTES;
            if (sums.get(probe) != UNKNOWN && volume.log.nextMarked(region, region + 1) != region) {
                int found = sum(volume, at, size);
                if (found != sums.get(probe)) {
                    // An unreadable cluster is evidence of nothing, and ends the check of a failing drive.
                    return found != UNKNOWN;
                }
            }
        }
        return false;
    }
}
