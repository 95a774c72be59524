package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.repagent.ExtentCursor;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.List;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.zip.CRC32C;

/// The file `VOLUME.raw.crc`, which has a checksum for each 4 KiB cluster of a replica image.
///
/// The first 4 KiB are a header: `LSCRC001` if the checksums are complete, zeroes while they are being
/// computed. Then each cluster has 4 bytes, little-endian: its CRC-32C, XOR that of a cluster of
/// zeroes. A hole in the image therefore corresponds to a hole in this file. The last cluster is
/// padded with zeroes.
///
/// Changes are collected in memory by page and written by [#sync], since a file write for each small
/// change would be slow. The caller serialises access to the same clusters.
final class ChecksumFile {
    private static final long COMPLETE = 0x3130_3043_5243_534cL;
    private static final long HEADER_BYTES = 4096;
    private static final int ZERO_CRC = crc(ByteBuffer.allocate(SavedRun.CLUSTER_BYTES));

    private static final int PAGE_CLUSTERS = 1024;

    /// Limits the unwritten pages to 16 MiB.
    private static final int DIRTY_PAGES_MAX = 4096;

    private final HostFile file;

    /// The pages that differ from the file, by number. A page is removed only after it has been written.
    private final ConcurrentSkipListMap<Long, int[]> dirty = new ConcurrentSkipListMap<>();

    /// Serialises the changes to each page. Its unit is one page.
    private final RangeLock pages = new RangeLock();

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
        file.grow(position(Math.ceilDiv(clusters, PAGE_CLUSTERS) * PAGE_CLUSTERS));
    }

    /// Returns the checksums of consecutive clusters.
    int[] read(long first, int count) throws BlockException {
        int[] checksums = new int[count];
        for (int done = 0; done < count; ) {
            int index = (int) ((first + done) % PAGE_CLUSTERS);
            int length = Math.min(count - done, PAGE_CLUSTERS - index);
            int[] page = dirty.get((first + done) / PAGE_CLUSTERS);
            System.arraycopy(
                    page == null ? readFile(first + done, length) : page,
                    page == null ? 0 : index,
                    checksums,
                    done,
                    length);
            done += length;
        }
        return checksums;
    }

    /// Changes the checksums of consecutive clusters.
    void write(long first, int[] checksums) throws BlockException {
        if (dirty.size() >= DIRTY_PAGES_MAX) {
            writeDirtyPages();
        }
        for (int done = 0; done < checksums.length; ) {
            long number = (first + done) / PAGE_CLUSTERS;
            int index = (int) ((first + done) % PAGE_CLUSTERS);
            int length = Math.min(checksums.length - done, PAGE_CLUSTERS - index);
            try (Hold _ = pages.exclusive(number, 1)) {
                int[] page = dirty.get(number);
                if (page == null) {
                    page = readFile(number * PAGE_CLUSTERS, PAGE_CLUSTERS);
                    dirty.put(number, page);
                }
                System.arraycopy(checksums, done, page, index, length);
            }
            done += length;
        }
    }

    private void writeDirtyPages() throws BlockException {
        for (long number : List.copyOf(dirty.keySet())) {
            try (Hold _ = pages.exclusive(number, 1)) {
                int[] page = dirty.get(number);
                if (page != null) {
                    writeFile(number * PAGE_CLUSTERS, page);
                    dirty.remove(number);
                }
            }
        }
    }

    private int[] readFile(long first, int count) throws BlockException {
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

    private void writeFile(long first, int[] checksums) throws BlockException {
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
        long firstPage = Math.ceilDiv(first, PAGE_CLUSTERS);
        long endPage = end / PAGE_CLUSTERS;
        if (firstPage >= endPage) {
            write(first, new int[(int) (end - first)]);
            return;
        }
        write(first, new int[(int) (firstPage * PAGE_CLUSTERS - first)]);
        write(endPage * PAGE_CLUSTERS, new int[(int) (end % PAGE_CLUSTERS)]);
        try (Hold _ = pages.exclusive(firstPage, endPage - firstPage)) {
            file.zero(
                    position(firstPage * PAGE_CLUSTERS),
                    (endPage - firstPage) * PAGE_CLUSTERS * Integer.BYTES,
                    WriteFlag.UNMAP);
            dirty.subMap(firstPage, endPage).clear();
        }
    }

    /// Returns the first cluster from `first` on whose checksum is not that of zeroes, or `end`.
    long nextNonZero(long first, long end) throws BlockException {
        ExtentCursor extents = new ExtentCursor(file::extents, position(end));
        long at = first;
        while (at < end) {
            if (end - at > PAGE_CLUSTERS) {
                Long changed = dirty.ceilingKey(at / PAGE_CLUSTERS);
                long holeEnd = at + extents.zeroBytes(position(at)) / Integer.BYTES;
                at = changed == null ? holeEnd : Math.clamp(changed * PAGE_CLUSTERS, at, holeEnd);
            }
            for (int checksum : read(at, (int) Math.min(PAGE_CLUSTERS, end - at))) {
                if (checksum != 0) {
                    return at;
                }
                at++;
            }
        }
        return end;
    }

    /// Makes all changes durable.
    void sync() throws BlockException {
        writeDirtyPages();
        file.sync();
    }
}
