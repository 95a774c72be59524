package dev.lockstep.block.qcow2.create;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.luks.LuksLock;
import dev.lockstep.block.qcow2.layout.CompressionType;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import java.nio.charset.StandardCharsets;
import org.jspecify.annotations.Nullable;

/// The parameters of a new qcow2 image, named as in `qemu-img create -o`.
///
/// @param size the virtual disk size, rounded up to a multiple of 512 bytes
/// @param version 2 (`compat=0.10`) or 3 (`compat=1.1`)
/// @param clusterSize in bytes, a power of two from 512 to 2 MiB
/// @param refcountBits a power of two from 1 to 64
/// @param backingFile the name to record, or null
/// @param backingFormat the format to record, or null
/// @param lazyRefcounts whether refcount updates may be deferred
/// @param extendedL2 whether clusters have subclusters
/// @param compressionType the algorithm for compressed clusters
/// @param dataFile the name of the external data file to record, or null
/// @param dataFileRaw whether that file must always be a valid raw image
/// @param preallocation the preallocation mode
/// @param lock the password and cipher for encryption, or null
public record CreateOptions(
        long size,
        int version,
        int clusterSize,
        int refcountBits,
        @Nullable String backingFile,
        @Nullable String backingFormat,
        boolean lazyRefcounts,
        boolean extendedL2,
        CompressionType compressionType,
        @Nullable String dataFile,
        boolean dataFileRaw,
        Preallocation preallocation,
        @Nullable LuksLock lock) {
    /// 64 KiB.
    public static final int CLUSTER_SIZE_DEFAULT = 64 << 10;

    /// Up to 65535 references to a cluster.
    public static final int REFCOUNT_BITS_DEFAULT = 16;

    /// Rounds the size. The options are validated when the image is created.
    public CreateOptions {
        size = size < 0 ? size : (size + SECTOR_BYTES - 1) & -SECTOR_BYTES;
    }

    /// The defaults: version 3, clusters of 64 KiB, 16 bits of refcount.
    public static CreateOptions of(long size) {
        return new CreateOptions(
                size,
                3,
                CLUSTER_SIZE_DEFAULT,
                REFCOUNT_BITS_DEFAULT,
                null,
                null,
                false,
                false,
                CompressionType.DEFLATE,
                null,
                false,
                Preallocation.OFF,
                null);
    }

    /// Returns a copy with a backing file.
    public CreateOptions withBacking(String file, String format) {
        return new CreateOptions(
                size,
                version,
                clusterSize,
                refcountBits,
                file,
                format,
                lazyRefcounts,
                extendedL2,
                compressionType,
                dataFile,
                dataFileRaw,
                preallocation,
                lock);
    }

    /// Fails if an option or a combination of options is invalid.
    public void check() throws BlockException {
        require(size >= 0, "its size is negative or more than 2^63 bytes");
        require(version == 2 || version == 3, "compat must be 0.10 or 1.1");
        require(
                Integer.bitCount(clusterSize) == 1
                        && clusterSize >= 1 << Geometry.CLUSTER_BITS_MIN
                        && clusterSize <= 1 << Geometry.CLUSTER_BITS_MAX,
                "cluster_size must be a power of two from 512 to 2M");
        require(
                Integer.bitCount(refcountBits) == 1 && refcountBits > 0 && refcountBits <= 64,
                "refcount_bits must be a power of two from 1 to 64");
        require(
                !extendedL2 || clusterSize >= 1 << Header.EXTENDED_CLUSTER_BITS_MIN,
                "extended_l2 needs a cluster_size of at least 16384");
        if (version == 2) {
            require(!lazyRefcounts, "lazy_refcounts needs compat=1.1");
            require(refcountBits == REFCOUNT_BITS_DEFAULT, "refcount_bits needs compat=1.1");
            require(!extendedL2, "extended_l2 needs compat=1.1");
            require(compressionType == CompressionType.DEFLATE, "compression_type needs compat=1.1");
            require(dataFile == null, "data_file needs compat=1.1");
        }
        require(!dataFileRaw || dataFile != null, "data_file_raw needs a data_file");
        require(!dataFileRaw || lock == null, "data_file_raw cannot be combined with encryption");
        require(
                lock == null || preallocation == Preallocation.OFF,
                "an encrypted image cannot be preallocated, because unwritten clusters would not read as zeroes");
        require(!dataFileRaw || backingFile == null, "an image with data_file_raw cannot have a backing file");
        require(
                preallocation == Preallocation.OFF || backingFile == null || extendedL2,
                "preallocation over a backing file needs extended_l2");
        require(
                backingFile == null
                        || backingFile.getBytes(StandardCharsets.UTF_8).length <= Header.BACKING_FILE_BYTES_MAX,
                "the backing file name is longer than 1023 bytes");
        long l1Entries = geometry().l1Entries(size);
        require(
                l1Entries <= Header.L1_ENTRIES_MAX,
                "its size, " + size + " bytes, is too large for clusters of " + clusterSize + " bytes");
    }

    Geometry geometry() {
        return new Geometry(
                Integer.numberOfTrailingZeros(clusterSize), extendedL2, Integer.numberOfTrailingZeros(refcountBits));
    }

    /// A raw data file is fully mapped, because it must be readable without the tables.
    boolean mapped() {
        return preallocation != Preallocation.OFF || dataFileRaw;
    }

    /// Returns whether the new image reads as zeroes, apart from its backing file. Clusters that are mapped without
    /// being written show the contents of an existing data file.
    public boolean readsAsZero() {
        boolean isErased = preallocation == Preallocation.FALLOC || preallocation == Preallocation.FULL;
        return !mapped() || dataFile == null || isErased;
    }

    private static void require(boolean possible, String rule) throws BlockException {
        if (!possible) {
            throw new BlockException(Kind.INVALID, "cannot create the qcow2 image: " + rule);
        }
    }
}
