package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.repagent.ExtentCursor;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.zip.CRC32C;

/// The file `VOLUME.raw.crc`, which has a checksum for each 4 KiB cluster of a replica image.
///
/// The first 4 KiB are a header: `LSCRC001` if the checksums are complete, zeroes while they are being
/// computed. Then each cluster has 4 bytes, little-endian: its CRC-32C, XOR that of a cluster of
/// zeroes. A hole in the image therefore corresponds to a hole in this file. The last cluster is
/// padded with zeroes.
///
/// The caller serialises access to the same clusters.
final class ChecksumFile {
    private static final long COMPLETE = 0x3130_3043_5243_534cL;
    private static final long HEADER_BYTES = 4096;
    private static final int ZERO_CRC = crc(ByteBuffer.allocate(SavedRun.CLUSTER_BYTES));

    /// How many checksums [#nextNonZero] reads at a time.
    private static final int SCAN_CLUSTERS = 1024;

    private final HostFile file;

    ChecksumFile(HostFile file) {
        this.file = file;
    }

    /// Returns the checksum of the cluster at an absolute index of a buffer.
    static int checksum(ByteBuffer data, int index) {
        return crc(data.slice(index, SavedRun.CLUSTER_BYTES)) ^ ZERO_CRC;
    }

    private static int crc(ByteBuffer data) {
        CRC32C crc = new CRC32C();
        crc.update(data);
        return (int) crc.getValue();
    }

    private static long position(long cluster) {
        return HEADER_BYTES + cluster * Integer.BYTES;
    }

    /// Whether the header marks the checksums as complete, and the file is long enough for all of them.
    boolean isComplete(long clusters) throws BlockException {
        ByteBuffer header = ByteBuffer.allocate(Long.BYTES).order(ByteOrder.LITTLE_ENDIAN);
        file.read(0, header);
        return header.getLong(0) == COMPLETE && file.size() >= position(clusters);
    }

    /// Stores the header durably.
    void setComplete(boolean complete) throws BlockException {
        file.write(
                0,
                ByteBuffer.allocate(Long.BYTES).order(ByteOrder.LITTLE_ENDIAN).putLong(0, complete ? COMPLETE : 0));
        file.sync();
    }

    void grow(long clusters) throws BlockException {
        file.grow(position(clusters));
    }

    /// Reads checksums, no more than fit in a [CopyBuffers] buffer.
    int[] read(long first, int count) throws BlockException {
        ByteBuffer buffer = CopyBuffers.take();
        try {
            if (!file.readNow(position(first), buffer.limit(count * Integer.BYTES))) {
                file.read(position(first), buffer);
            }
            int[] checksums = new int[count];
            buffer.flip().slice().order(ByteOrder.LITTLE_ENDIAN).asIntBuffer().get(checksums);
            return checksums;
        } finally {
            CopyBuffers.giveBack(buffer);
        }
    }

    /// Writes checksums, no more than fit in a [CopyBuffers] buffer.
    void write(long first, int[] checksums) throws BlockException {
        ByteBuffer buffer = CopyBuffers.take();
        try {
            buffer.limit(checksums.length * Integer.BYTES)
                    .slice()
                    .order(ByteOrder.LITTLE_ENDIAN)
                    .asIntBuffer()
                    .put(checksums);
            if (!file.writeNow(position(first), buffer)) {
                file.write(position(first), buffer);
            }
        } finally {
            CopyBuffers.giveBack(buffer);
        }
    }

    /// Records that the clusters from `first` to before `end` hold zeroes.
    void zero(long first, long end) throws BlockException {
        file.zero(position(first), (end - first) * Integer.BYTES, WriteFlag.UNMAP);
    }

    /// Returns the first cluster from `first` on whose checksum is not that of zeroes, or `end`.
    long nextNonZero(long first, long end) throws BlockException {
        ExtentCursor extents = new ExtentCursor(file::extents, position(end));
        long at = first;
        while (at < end) {
            if (end - at > SCAN_CLUSTERS) {
                at += extents.zeroBytes(position(at)) / Integer.BYTES;
            }
            for (int checksum : read(at, (int) Math.min(SCAN_CLUSTERS, end - at))) {
                if (checksum != 0) {
                    return at;
                }
                at++;
            }
        }
        return end;
    }

    void sync() throws BlockException {
        file.sync();
    }
}
