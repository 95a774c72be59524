package dev.lockstep.block.qed;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import org.jspecify.annotations.Nullable;

/// The validated header of a QED image; see "Header" in qed_spec.txt.
///
/// @param clusterBits log2 of the cluster size
/// @param tableClusters the size of a table in clusters
/// @param headerClusters the size of the header in clusters
/// @param features feature bits that every reader must support
/// @param autoclear feature bits that a writer must support or clear
/// @param l1Offset the file offset of the L1 table
/// @param size the virtual disk size in bytes
/// @param nameOffset the file offset of the backing file name
/// @param backingFile the backing file name, or null
public record Header(
        int clusterBits,
        int tableClusters,
        int headerClusters,
        long features,
        long compatible,
        long autoclear,
        long l1Offset,
        long size,
        int nameOffset,
        @Nullable String backingFile) {
    /// The image has a backing file.
    public static final long BACKING_FILE = 1;

    /// The image may be inconsistent.
    public static final long NEED_CHECK = 2;

    /// The backing file is raw and must not be probed.
    public static final long BACKING_RAW = 4;

    /// The size of the fields. They fit in the first sector, so an update is atomic.
    static final int BYTES = 64;

    static final int CLUSTER_BITS_MIN = 12;
    static final int CLUSTER_BITS_MAX = 26;
    static final int TABLE_CLUSTERS_MAX = 16;

    /// The same limit as in QEMU.
    static final int NAME_BYTES_MAX = 1023;

    private static final int MAGIC = 0x00444551;
    private static final long KNOWN = BACKING_FILE | NEED_CHECK | BACKING_RAW;

    /// Reads and validates the header.
    ///
    /// @throws BlockException with a message that names the invalid field
    public static Header read(HostFile file) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(BYTES).order(ByteOrder.LITTLE_ENDIAN);
        file.read(0, bytes);
        bytes.flip();
        if (bytes.getInt(0) != MAGIC) {
            throw invalid(file, "the magic bytes of QED are missing");
        }
        int clusterSize = bytes.getInt(4);
        int clusterBits = Integer.numberOfTrailingZeros(clusterSize);
        require(
                Integer.bitCount(clusterSize) == 1
                        && clusterBits >= CLUSTER_BITS_MIN
                        && clusterBits <= CLUSTER_BITS_MAX,
                file,
                "cluster_size is %d, not a power of two from 4096 to 67108864",
                Integer.toUnsignedLong(clusterSize));
        int tableClusters = bytes.getInt(8);
        require(
                Integer.bitCount(tableClusters) == 1 && tableClusters > 0 && tableClusters <= TABLE_CLUSTERS_MAX,
                file,
                "table_size is %d, not 1, 2, 4, 8 or 16",
                Integer.toUnsignedLong(tableClusters));
        int nameBytes = bytes.getInt(60);
        Header header = new Header(
                clusterBits,
                tableClusters,
                bytes.getInt(12),
                bytes.getLong(16),
                bytes.getLong(24),
                bytes.getLong(32),
                bytes.getLong(40),
                bytes.getLong(48),
                bytes.getInt(56),
                null);
        header.check(file);
        return header.has(BACKING_FILE)
                ? header.with(
                        header.features, header.autoclear, header.size, header.nameOffset, header.name(file, nameBytes))
                : header;
    }

    private void check(HostFile file) throws BlockException {
        if ((features & ~KNOWN) != 0) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s: its feature bits 0x%x are not supported: convert it with the program that"
                                    .formatted(file.description(), features & ~KNOWN)
                            + " made it");
        }
        long headerBytes = headerBytes();
        require(
                headerClusters > 0 && headerBytes <= file.size(),
                file,
                "header_size is %d clusters, which is zero or larger than the file",
                Integer.toUnsignedLong(headerClusters));
        require(
                (l1Offset & (clusterBytes() - 1)) == 0
                        && l1Offset >= headerBytes
                        && l1Offset <= file.size() - tableBytes(),
                file,
                "l1_table_offset is %d, which is not a valid position for the table",
                l1Offset);
        require(
                size >= 0 && size % SECTOR_BYTES == 0 && size <= sizeMax(clusterBits, tableClusters),
                file,
                "image_size is %d, not a multiple of 512 that the tables can map",
                size);
    }

    private String name(HostFile file, int length) throws BlockException {
        require(
                length > 0 && length <= NAME_BYTES_MAX,
                file,
                "backing_filename_size is %d, not from 1 to 1023",
                Integer.toUnsignedLong(length));
        require(
                nameOffset >= 0 && nameOffset + (long) length <= headerBytes(),
                file,
                "backing_filename_offset is %d, so that the name lies outside of the header",
                Integer.toUnsignedLong(nameOffset));
        ByteBuffer name = ByteBuffer.allocate(length);
        file.read(nameOffset, name);
        try {
            return StandardCharsets.UTF_8.newDecoder().decode(name.flip()).toString();
        } catch (CharacterCodingException e) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s: the backing file name is not valid UTF-8; change it with `qemu-img rebase -u`"
                            .formatted(file.description()),
                    e);
        }
    }

    private static void require(boolean possible, HostFile file, String problem, long value) throws BlockException {
        if (!possible) {
            throw invalid(file, problem.formatted(value));
        }
    }

    private static BlockException invalid(HostFile file, String problem) {
        return new BlockException(Kind.CORRUPT, "%s: invalid QED header: %s".formatted(file.description(), problem));
    }

    /// Returns the maximum disk size in bytes, a multiple of the sector size.
    static long sizeMax(int clusterBits, int tableClusters) {
        int bits = 2 * tableBits(clusterBits, tableClusters) + clusterBits;
        return bits >= Long.SIZE - 1 ? Long.MAX_VALUE & -SECTOR_BYTES : 1L << bits;
    }

    private static int tableBits(int clusterBits, int tableClusters) {
        return clusterBits + Integer.numberOfTrailingZeros(tableClusters) - 3;
    }

    /// Encodes the fields.
    ByteBuffer encode() {
        ByteBuffer bytes = ByteBuffer.allocate(BYTES).order(ByteOrder.LITTLE_ENDIAN);
        bytes.putInt(MAGIC).putInt(1 << clusterBits).putInt(tableClusters).putInt(headerClusters);
        bytes.putLong(features).putLong(compatible).putLong(autoclear);
        bytes.putLong(l1Offset).putLong(size);
        return bytes.putInt(nameOffset).putInt(nameBytes().length).flip();
    }

    /// Returns the encoded backing file name, or an empty array.
    byte[] nameBytes() {
        String name = backingFile;
        return name == null ? new byte[0] : name.getBytes(StandardCharsets.UTF_8);
    }

    /// Whether a feature bit is set.
    public boolean has(long feature) {
        return (features & feature) != 0;
    }

    /// Returns a copy with a feature bit set or cleared.
    Header with(long feature, boolean set) {
        long others = features & ~feature;
        return with(set ? others | feature : others, autoclear, size, nameOffset, backingFile);
    }

    /// Returns a copy with another disk size and without the autoclear bits.
    Header withSize(long bytes) {
        return with(features, 0, bytes, nameOffset, backingFile);
    }

    /// Returns a copy with another backing file, whose name follows the fields.
    ///
    /// @param raw whether the backing file is raw
    Header withBacking(@Nullable String name, boolean raw) {
        return with(features, autoclear, size, name == null ? 0 : BYTES, name)
                .with(BACKING_FILE, name != null)
                .with(BACKING_RAW, name != null && raw);
    }

    /// Returns a copy with another offset for the backing file name.
    Header withNameAt(int offset) {
        return with(features, autoclear, size, offset, backingFile);
    }

    private Header with(long newFeatures, long newAutoclear, long newSize, int newNameOffset, @Nullable String name) {
        return new Header(
                clusterBits,
                tableClusters,
                headerClusters,
                newFeatures,
                compatible,
                newAutoclear,
                l1Offset,
                newSize,
                newNameOffset,
                name);
    }

    /// Returns the cluster size in bytes.
    public int clusterBytes() {
        return 1 << clusterBits;
    }

    /// Returns the size of the header clusters in bytes.
    long headerBytes() {
        return Integer.toUnsignedLong(headerClusters) << clusterBits;
    }

    /// Returns the size of a table in bytes.
    long tableBytes() {
        return (long) tableClusters << clusterBits;
    }

    /// Returns the number of guest bytes that one L2 table maps.
    long tableCoverage() {
        return 1L << Math.min(Long.SIZE - 2, coverageBits());
    }

    private int coverageBits() {
        return tableBits(clusterBits, tableClusters) + clusterBits;
    }

    /// Returns the file offset of the L1 entry for a guest offset.
    long l1Entry(long guest) {
        return l1Offset + (guest >>> coverageBits()) * Long.BYTES;
    }

    /// Returns the offset of the L2 entry for a guest offset, relative to its table.
    long l2Entry(long guest) {
        long index = guest >>> clusterBits & (1L << tableBits(clusterBits, tableClusters)) - 1;
        return index * Long.BYTES;
    }

    /// Rounds an offset down to a cluster boundary.
    long clusterStart(long offset) {
        return offset & -clusterBytes();
    }

    /// Rounds an offset up to a cluster boundary.
    long clusterEnd(long offset) {
        return clusterStart(offset + clusterBytes() - 1);
    }

    /// Returns whether a file range can be a table or cluster: aligned, after the header, outside the
    /// L1 table, and before `end`.
    boolean isPlace(long offset, long length, long end) {
        return clusterStart(offset) == offset
                && offset >= headerBytes()
                && offset <= end - length
                && (offset + length <= l1Offset || offset >= l1Offset + tableBytes());
    }
}
