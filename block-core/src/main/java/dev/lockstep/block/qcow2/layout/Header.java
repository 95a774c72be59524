package dev.lockstep.block.qcow2.layout;

import dev.lockstep.block.BlockException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A qcow2 header of version 2 or 3, with its extensions.
///
/// A header from [#parse] is within the limits in the package description, so arithmetic on it cannot
/// overflow. Its L1 table is large enough for `size`. Its tables are cluster-aligned, the L1 and
/// refcount tables do not overlap the header, and all tables end within the file, whose last cluster
/// may be incomplete.
///
/// @param version 2 or 3
/// @param clusterBits 9 to 21; at least 14 with extended L2 entries
/// @param size the virtual disk size in bytes
/// @param l1Entries the number of entries in the active L1 table, which is at most 32 MiB
/// @param l1Offset the file offset of the active L1 table
/// @param refcountTableOffset the file offset of the refcount table
/// @param refcountTableClusters its size in clusters; at least 1, at most 8 MiB
/// @param snapshotCount the number of entries in the snapshot table
/// @param snapshotsOffset the file offset of the snapshot table
/// @param features the feature bits; none in version 2
/// @param refcountOrder log2 of the refcount width, 0 to 6; always 4 in version 2
/// @param compression the algorithm for compressed clusters
/// @param backingFile the recorded backing file name, or null
/// @param backingFormat the recorded backing format, or null
/// @param externalDataFile the recorded name of the external data file, or null
/// @param encryption the position of the LUKS header, or null
/// @param bitmaps the position of the bitmap directory, or null if it is absent or stale
/// @param unknownExtensions the unsupported extensions, in order
/// @param unknownFields the version 3 fields after the compression type; read-only
public record Header(
        int version,
        int clusterBits,
        long size,
        int l1Entries,
        long l1Offset,
        long refcountTableOffset,
        int refcountTableClusters,
        int snapshotCount,
        long snapshotsOffset,
        Features features,
        int refcountOrder,
        CompressionType compression,
        @Nullable String backingFile,
        @Nullable String backingFormat,
        @Nullable String externalDataFile,
        @Nullable EncryptionExtension encryption,
        @Nullable BitmapsExtension bitmaps,
        List<UnknownExtension> unknownExtensions,
        ByteBuffer unknownFields) {

    /// The magic number: `QFI\xfb`.
    public static final int MAGIC = 0x514649fb;

    /// The number of bytes that [#clusterBytes] needs.
    public static final int PROBE_BYTES = 24;

    /// 32 subclusters of 512 bytes.
    public static final int EXTENDED_CLUSTER_BITS_MIN = 14;

    /// 32 MiB of entries of 8 bytes.
    public static final int L1_ENTRIES_MAX = (32 << 20) / Long.BYTES;

    /// The maximum size of the refcount table.
    public static final int REFCOUNT_TABLE_BYTES_MAX = 8 << 20;

    /// Refcounts have at most 64 bits.
    public static final int REFCOUNT_ORDER_MAX = 6;

    /// Refcounts of version 2, and by default, have 16 bits.
    public static final int REFCOUNT_ORDER_DEFAULT = 4;

    /// The maximum length of a backing file name.
    public static final int BACKING_FILE_BYTES_MAX = 1023;

    /// The maximum number of internal snapshots.
    public static final int SNAPSHOTS_MAX = 65536;

    /// Copies the mutable arguments.
    public Header {
        unknownExtensions = List.copyOf(unknownExtensions);
        unknownFields = new UnknownExtension(0, unknownFields).data();
    }

    /// Returns the version 3 fields after the compression type, from position to limit.
    @Override
    public ByteBuffer unknownFields() {
        return unknownFields.duplicate();
    }

    /// Returns an image's cluster size, which is the number of bytes that [#parse] needs.
    ///
    /// @param probe at least the first [#PROBE_BYTES] bytes of the image
    /// @param description prefixes every error message
    /// @throws BlockException if this is not a qcow2 image, or its version or cluster size is invalid
    public static int clusterBytes(ByteBuffer probe, String description) throws BlockException {
        return new HeaderReader(probe, Long.MAX_VALUE, description).clusterBytes();
    }

    /// Parses and validates a header.
    ///
    /// @param head the image's first cluster, or the whole file if that is shorter
    /// @param fileBytes the file size, which no table may exceed; the checker passes [Long#MAX_VALUE]
    ///     and verifies this itself
    /// @param description prefixes every error message
    /// @throws BlockException with a message that names the field: `INVALID` if this is not a qcow2
    ///     image, `UNSUPPORTED` if another program could open it, otherwise `CORRUPT`
    public static Header parse(ByteBuffer head, long fileBytes, String description) throws BlockException {
        return new HeaderReader(head, fileBytes, description).read();
    }

    /// The header as it is written at the beginning of the image: a multiple of 512 bytes, at most
    /// one cluster.
    ///
    /// @throws BlockException if it does not fit into one cluster
    public ByteBuffer encode() throws BlockException {
        return new HeaderWriter(this).write();
    }

    /// Plans how this header replaces an image's current, valid header.
    ///
    /// @param head the image's first cluster as it is in the file
    /// @throws BlockException if it does not fit into one cluster
    public HeaderRewrite rewrite(ByteBuffer head) throws BlockException {
        return new HeaderWriter(this).rewrite(HeaderSpace.of(head));
    }

    /// A header for a new image: version 3, clusters of 64 KiB, no tables yet.
    public static HeaderBuilder builder() {
        return new HeaderBuilder();
    }

    /// Returns a builder initialized from this header.
    public HeaderBuilder but() {
        return new HeaderBuilder(this);
    }

    /// The length of a cluster in bytes.
    public int clusterBytes() {
        return 1 << clusterBits;
    }

    /// Whether the feature bit is set.
    public boolean has(Feature feature) {
        return features.has(feature);
    }

    /// Returns the image's cluster and table geometry.
    public Geometry geometry() {
        return new Geometry(clusterBits, has(Feature.EXTENDED_L2), refcountOrder);
    }

    /// Returns a copy with other features.
    public Header with(Features changed) {
        return but().features(changed).build();
    }

    /// Returns a copy with a feature bit set or cleared.
    public Header with(Feature feature, boolean set) {
        return with(features.with(feature, set));
    }

    /// Returns a copy with another active L1 table.
    public Header withL1(long offset, int entries) {
        return but().l1(offset, entries).build();
    }

    /// Returns a copy with another refcount table.
    public Header withRefcountTable(long offset, int clusters) {
        return but().refcountTable(offset, clusters).build();
    }

    /// Returns a copy with another snapshot table.
    public Header withSnapshots(long offset, int count) {
        return but().snapshots(offset, count).build();
    }

    /// Returns a copy with another bitmap directory or none, and the matching feature bit.
    public Header withBitmaps(@Nullable BitmapsExtension changed) {
        return but().bitmaps(changed).build();
    }

    /// Returns a copy with another disk size.
    public Header withSize(long bytes) {
        return but().size(bytes).build();
    }

    /// Returns a copy with an extension, in place of any of the same type.
    public Header withExtension(UnknownExtension extension) {
        List<UnknownExtension> all = new ArrayList<>(unknownExtensions);
        all.removeIf(other -> other.type() == extension.type());
        all.add(extension);
        long bit = version > 2 && extension.type() == UnknownExtension.COLO_STAGE ? Features.COLO_STAGE : 0;
        var marked = new Features(features.incompatible(), features.compatible(), features.autoclear() | bit);
        return but().unknown(all, unknownFields()).features(marked).build();
    }

    /// Returns a copy with another backing file, or none.
    public Header withBacking(@Nullable String file, @Nullable String format) {
        return but().backing(file, format).build();
    }
}
