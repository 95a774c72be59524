package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.L2Entry;

/// A standard or extended L2 entry.
///
/// @param word the host offset and the flags of [L2Entry], except `ZERO`
/// @param bitmap the subcluster allocation and zero bits, as in an extended entry; uniform for a
///     standard entry
public record Entry(long word, long bitmap) {
    /// An unallocated cluster.
    public static final Entry NONE = new Entry(0, 0);

    /// A zero cluster without preallocation.
    public static final Entry ZERO = new Entry(0, L2Entry.ALL_ZERO);

    /// Returns the entry of a fully allocated, unshared cluster at `host`.
    public static Entry data(long host) {
        return new Entry(host | L2Entry.COPIED, L2Entry.ALL_ALLOCATED);
    }

    /// Returns the entry of a compressed cluster.
    ///
    /// @param host the file offset of the compressed data
    /// @param bytes its size
    public static Entry compressed(long host, int bytes, Geometry geometry) {
        return new Entry(L2Entry.compressed(host, bytes, geometry.clusterBits()), 0);
    }

    /// Compares two entries. Avoids the start-up cost of a record's generated `equals`.
    boolean isSame(Entry other) {
        return word == other.word && bitmap == other.bitmap;
    }

    /// Returns whether the cluster is allocated and unshared, so that it can be written in place.
    public boolean isOwned() {
        return L2Entry.isCopied(word);
    }

    /// Whether it is compressed.
    public boolean isCompressed() {
        return L2Entry.isCompressed(word);
    }

    /// Returns the cluster's file offset, or 0 if it is unallocated or compressed.
    public long host() {
        return isCompressed() ? 0 : L2Entry.offset(word);
    }
}
