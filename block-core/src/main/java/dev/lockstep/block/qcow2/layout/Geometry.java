package dev.lockstep.block.qcow2.layout;

/// The sizes and coverage of an image's tables, derived from three header fields. See "Host cluster
/// management", "Cluster mapping" and "Extended L2 Entries" in qcow2.txt.
///
/// @param clusterBits log2 of the cluster size, 9 to 21
/// @param extended whether L2 entries have 16 bytes and describe 32 subclusters
/// @param refcountOrder log2 of the refcount width in bits, 0 to 6
public record Geometry(int clusterBits, boolean extended, int refcountOrder) {
    /// The number of subclusters in a cluster with extended L2 entries.
    public static final int SUBCLUSTERS = 32;

    /// The smallest cluster: 512 bytes.
    public static final int CLUSTER_BITS_MIN = 9;

    /// The largest cluster: 2 MiB.
    public static final int CLUSTER_BITS_MAX = 21;

    /// Checks the numbers.
    public Geometry {
        if (clusterBits < CLUSTER_BITS_MIN || clusterBits > CLUSTER_BITS_MAX) {
            throw new IllegalArgumentException("clusters of 2^%d bytes".formatted(clusterBits));
        }
        if (refcountOrder < 0 || refcountOrder > 6) {
            throw new IllegalArgumentException("refcounts of 2^%d bits".formatted(refcountOrder));
        }
    }

    /// The length of a cluster in bytes.
    public int clusterBytes() {
        return 1 << clusterBits;
    }

    /// Returns the number of clusters needed for `bytes`.
    public long clusters(long bytes) {
        return (bytes + clusterBytes() - 1) >>> clusterBits;
    }

    /// Returns the number of the cluster that contains an offset.
    public long cluster(long offset) {
        return offset >>> clusterBits;
    }

    /// Rounds an offset down to a cluster boundary.
    public long clusterStart(long offset) {
        return offset & -clusterBytes();
    }

    /// Rounds an offset up to a cluster boundary.
    public long clusterEnd(long offset) {
        return (offset + clusterBytes() - 1) & -clusterBytes();
    }

    /// How many 64-bit words an L2 entry has.
    public int entryWords() {
        return extended ? 2 : 1;
    }

    /// How many entries an L2 table has.
    public int l2Entries() {
        return 1 << (clusterBits - 3 - (extended ? 1 : 0));
    }

    /// How many guest bytes an L2 table covers.
    public long l2Coverage() {
        return (long) l2Entries() << clusterBits;
    }

    /// Returns the number of L1 entries that a disk of the given size needs.
    public long l1Entries(long diskBytes) {
        return Math.ceilDiv(diskBytes, l2Coverage());
    }

    /// Returns the smallest unit of mapping in bytes: a subcluster, or the cluster if entries are not
    /// extended.
    public int subclusterBytes() {
        return extended ? clusterBytes() / SUBCLUSTERS : clusterBytes();
    }

    /// How many clusters a refcount block counts.
    public int refcountsPerBlock() {
        return 1 << (clusterBits + 3 - refcountOrder);
    }

    /// Returns the largest refcount. For a width of 64 bits this is `Long.MAX_VALUE`.
    public long refcountMax() {
        return refcountOrder == 6 ? Long.MAX_VALUE : (1L << (1 << refcountOrder)) - 1;
    }
}
