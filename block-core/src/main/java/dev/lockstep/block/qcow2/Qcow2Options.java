package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Budgets;
import dev.lockstep.block.crypto.SectorCipher;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// The runtime options of a qcow2 image, with QEMU's names and defaults. Sizes that are [#UNSPECIFIED] are
/// derived from the image; see [#caches].
///
/// @param lazyRefcounts whether refcounts on disk may be stale while the image is open and marked dirty
/// @param passDiscardRequest whether clusters freed by a guest's discard or unmapping zero write are
///     discarded in the file
/// @param passDiscardSnapshot whether clusters freed by deleting or applying a snapshot are discarded
///     in the file
/// @param passDiscardOther whether clusters freed for other reasons, such as copy-on-write, are
///     discarded in the file. Clusters freed by shrinking always are
/// @param discardNoUnref whether discarded clusters stay allocated and only read as zeroes, which
///     avoids fragmentation; version 3 only
/// @param cacheBytes the total size of the caches
/// @param l2CacheBytes the size of the L2 cache
/// @param l2CacheEntryBytes the size of one cached L2 slice
/// @param refcountCacheBytes the size of the refcount cache
/// @param cacheCleanInterval entries unused for this long are evicted; zero disables this
/// @param cipher the cipher of an encrypted image, otherwise null
public record Qcow2Options(
        LazyRefcounts lazyRefcounts,
        boolean passDiscardRequest,
        boolean passDiscardSnapshot,
        boolean passDiscardOther,
        boolean discardNoUnref,
        long cacheBytes,
        long l2CacheBytes,
        long l2CacheEntryBytes,
        long refcountCacheBytes,
        Duration cacheCleanInterval,
        @Nullable SectorCipher cipher) {
    /// Marks a size as not specified.
    public static final long UNSPECIFIED = -1;

    /// The default options, without discards.
    public static final Qcow2Options DEFAULTS = new Qcow2Options(
            LazyRefcounts.AS_IN_IMAGE,
            false,
            true,
            false,
            false,
            UNSPECIFIED,
            UNSPECIFIED,
            UNSPECIFIED,
            UNSPECIFIED,
            Duration.ofMinutes(10),
            null);

    /// On a large host it maps 256 GiB with 64 KiB clusters, at 8 bytes per cluster.
    private static final long L2_CACHE_DEFAULT_MAX = Budgets.TABLE_CACHE;

    private static final long L2_CACHE_TABLES_MIN = 2;

    private static final long REFCOUNT_CACHE_BLOCKS_MIN = 4;

    private static final long L2_CACHE_ENTRY_MIN = 512;

    /// One page: the unit that a cache miss reads and that a commit writes for one changed mapping.
    private static final long L2_CACHE_ENTRY_DEFAULT_MAX = 4096;

    /// Whether lazy refcounts are used.
    public enum LazyRefcounts {
        /// If the image has the feature bit.
        AS_IN_IMAGE,
        /// Always.
        ON,
        /// Never.
        OFF
    }

    /// Returns a copy with the cipher of an encrypted image.
    public Qcow2Options with(SectorCipher unlocked) {
        return new Qcow2Options(
                lazyRefcounts,
                passDiscardRequest,
                passDiscardSnapshot,
                passDiscardOther,
                discardNoUnref,
                cacheBytes,
                l2CacheBytes,
                l2CacheEntryBytes,
                refcountCacheBytes,
                cacheCleanInterval,
                unlocked);
    }

    /// Returns the options for one pass over the L2 tables, which reads each in one request and caches few.
    Qcow2Options forScan(int clusterBytes) {
        return new Qcow2Options(
                lazyRefcounts,
                false,
                false,
                false,
                false,
                UNSPECIFIED,
                0,
                clusterBytes,
                UNSPECIFIED,
                Duration.ZERO,
                cipher);
    }

    /// The sizes of an image's caches.
    ///
    /// @param l2Bytes the size of the L2 cache, at least two slices
    /// @param l2EntryBytes the size of an L2 slice, a power of two up to the cluster size
    /// @param refcountBytes the size of the refcount cache, at least four clusters
    public record Caches(long l2Bytes, int l2EntryBytes, long refcountBytes) {}

    /// Computes the cache sizes for an image.
    ///
    /// Mapping the whole disk takes `size / clusterBytes * l2EntryBytes` of L2 tables, which is 128 KiB
    /// per GiB with 64 KiB clusters. The L2 cache has that size, up to the configured limit or 32 MiB.
    /// The refcount cache has four clusters, because refcount blocks are used sequentially. If a total
    /// is given, the refcount cache gets four clusters first, the L2 cache gets what it can use, and
    /// the refcount cache gets the rest.
    ///
    /// @param size the virtual disk size in bytes
    /// @param clusterBytes the cluster size
    /// @param l2EntryBytes the size of an L2 entry: 8, or 16 with subclusters
    /// @throws BlockException if the configured sizes conflict
    public Caches caches(long size, int clusterBytes, int l2EntryBytes) throws BlockException {
        long clusters = (size + clusterBytes - 1) / clusterBytes;
        long useful = (clusters * l2EntryBytes + clusterBytes - 1) / clusterBytes * clusterBytes;
        long refcountMin = REFCOUNT_CACHE_BLOCKS_MIN * clusterBytes;
        long l2 = Math.min(useful, l2CacheBytes < 0 ? L2_CACHE_DEFAULT_MAX : l2CacheBytes);
        long refcounts = refcountCacheBytes < 0 ? refcountMin : refcountCacheBytes;
        if (cacheBytes >= 0) {
            checkTotal();
            if (l2CacheBytes >= 0) {
                refcounts = cacheBytes - l2CacheBytes;
            } else {
                if (refcountCacheBytes < 0) {
                    refcounts = Math.max(Math.min(cacheBytes, refcountMin), cacheBytes - useful);
                }
                l2 = Math.min(useful, cacheBytes - refcounts);
            }
        }
        int entry = entryBytes(clusterBytes);
        return new Caches(Math.max(l2, L2_CACHE_TABLES_MIN * entry), entry, Math.max(refcounts, refcountMin));
    }

    private void checkTotal() throws BlockException {
        if (l2CacheBytes >= 0 && refcountCacheBytes >= 0) {
            throw invalid("cache-size, l2-cache-size and refcount-cache-size cannot all be set; set at most two");
        }
        if (l2CacheBytes > cacheBytes) {
            throw invalid("l2-cache-size may not exceed cache-size");
        }
        if (refcountCacheBytes > cacheBytes) {
            throw invalid("refcount-cache-size may not exceed cache-size");
        }
    }

    private int entryBytes(int clusterBytes) throws BlockException {
        long entry = l2CacheEntryBytes < 0 ? Math.min(clusterBytes, L2_CACHE_ENTRY_DEFAULT_MAX) : l2CacheEntryBytes;
        if (Long.bitCount(entry) != 1 || entry < L2_CACHE_ENTRY_MIN || entry > clusterBytes) {
            throw invalid("L2 cache entry size must be a power of two between %d and the cluster size (%d)"
                    .formatted(L2_CACHE_ENTRY_MIN, clusterBytes));
        }
        return (int) entry;
    }

    private static BlockException invalid(String sentence) {
        return new BlockException(Kind.INVALID, sentence);
    }
}
