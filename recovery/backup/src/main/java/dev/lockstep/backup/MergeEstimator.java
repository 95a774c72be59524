package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.layout.L2Entry;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.LongBuffer;
import java.util.BitSet;

/// Estimates the length of the image that would replace a run of images. It reads only their tables, one image at a
/// time, and needs no key. The tables are not verified, so the result may only decide when to merge.
final class MergeEstimator {
    private static final int CLUSTER_BYTES = ImageLayout.CLUSTER_BYTES;
    private static final int TABLE_ENTRIES = CLUSTER_BYTES / Long.BYTES;
    private static final int TABLES_PER_READ = 64;

    /// The position of `l1_table_offset` in a qcow2 header.
    private static final int L1_OFFSET_FIELD = 40;

    /// The header, the L1 table, the refcount table and a refcount block.
    private static final int FIXED_CLUSTERS = 4;

    private final Repository repository;
    private final int l1Entries;

    /// The clusters and the L2 tables that the images have so far.
    private final ClusterBitmap covered;

    private final BitSet tables = new BitSet();
    private long dataBytes;
    private long trimmedBytes;

    /// The contents of one image.
    private static final class Usage {
        long tables;
        long storedBytes;

        /// The stored bytes that no image above it overwrites.
        long visibleBytes;
    }

    MergeEstimator(Repository repository, long diskBytes) {
        this.repository = repository;
        l1Entries = (int) ImageLayout.GEOMETRY.l1Entries(diskBytes);
        covered = new ClusterBitmap(ImageLayout.GEOMETRY.clusters(diskBytes));
    }

    /// Adds the next image from the top down, and returns the estimate for all images so far, in bytes.
    long add(String file) throws InterruptedException {
        Manifest.Image image = repository.manifest().image(file);
        long fixed = (long) FIXED_CLUSTERS * CLUSTER_BYTES + (image.encrypted() ? ImageWriter.LUKS_BYTES : 0);
        try (Closer resources = new Closer()) {
            Usage usage = scan(repository.openUncached(file, resources));
            // A share of the file's length includes the padding between compressed clusters.
            long payload = Math.max(0, image.bytes() - fixed - usage.tables * CLUSTER_BYTES);
            long visible = (long) ((double) payload * usage.visibleBytes / Math.max(1, usage.storedBytes));
            dataBytes += visible;
            trimmedBytes = image.bytes() - (usage.visibleBytes < usage.storedBytes ? payload - visible : 0);
        } catch (IOException _) {
            // A verification or the merge reports an unreadable image.
            Interruption.check();
            dataBytes += image.bytes();
            trimmedBytes = image.bytes();
        }
        return fixed + (long) tables.cardinality() * CLUSTER_BYTES + dataBytes;
    }

    /// Returns the length of the image that was added last, without the clusters that those above it overwrite.
    long trimmedBytes() {
        return trimmedBytes;
    }

    private Usage scan(Gate image) throws IOException, InterruptedException {
        Usage usage = new Usage();
        LongBuffer l1 = read(image, read(image, L1_OFFSET_FIELD, 1).get(), l1Entries);
        for (int first = 0, count; first < l1Entries; first += count) {
            long offset = L2Entry.offset(l1.get(first));
            count = 1;
            if (offset == 0) {
                continue;
            }
            while (count < Math.min(TABLES_PER_READ, l1Entries - first)
                    && L2Entry.offset(l1.get(first + count)) == offset + (long) count * CLUSTER_BYTES) {
                count++;
            }
            tables.set(first, first + count);
            usage.tables += count;
            long cluster = (long) first * TABLE_ENTRIES;
            int entries = (int) Math.min((long) count * TABLE_ENTRIES, covered.size() - cluster);
            count(cluster, read(image, offset, entries), usage);
            Interruption.check();
        }
        return usage;
    }

    private void count(long firstCluster, LongBuffer entries, Usage usage) {
        for (int index = 0; index < entries.limit(); index++) {
            long entry = entries.get(index);
            if (entry != 0) {
                int bytes = L2Entry.isCompressed(entry)
                        ? L2Entry.compressedBytes(entry, ImageLayout.GEOMETRY.clusterBits())
                        : L2Entry.offset(entry) == 0 ? 0 : CLUSTER_BYTES;
                usage.storedBytes += bytes;
                usage.visibleBytes += covered.set(firstCluster + index) ? bytes : 0;
            }
        }
    }

    private static LongBuffer read(Gate image, long offset, int words) throws IOException {
        if (offset < 0 || offset > image.size() - (long) words * Long.BYTES) {
            throw new IOException("a table lies outside " + image.description());
        }
        ByteBuffer bytes = ByteBuffer.allocate(words * Long.BYTES);
        image.read(offset, bytes);
        return bytes.flip().asLongBuffer();
    }
}
