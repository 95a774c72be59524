package dev.lockstep.block.copy;

import dev.lockstep.block.Budgets;

/// The options of a copy.
///
/// @param requestBytes the maximum size of a read or write; a power of two
/// @param workers the maximum number of requests in flight; 1 copies sequentially
/// @param sparseBytes the block size for zero detection; 0 writes all data as it is
/// @param alignment the alignment of data requests; a power of two, at most `requestBytes`
/// @param useExtents whether to skip ranges that the source reports as zero, instead of reading them
/// @param targetIsZero whether the target already reads as zeroes, so that zeroes need not be written
/// @param allocate whether zeroed ranges are allocated on the target, where it supports that
/// @param topLayerOnly whether to skip the data of the source's backing images
public record CopyOptions(
        int requestBytes,
        int workers,
        int sparseBytes,
        int alignment,
        boolean useExtents,
        boolean targetIsZero,
        boolean allocate,
        boolean topLayerOnly,
        boolean anyOrder) {

    /// Large enough that a request's fixed costs do not matter, small enough that what was read is
    /// still in the core's cache when it is written.
    public static final int REQUEST_BYTES_DEFAULT = 1 << 20;

    /// Enough to keep the source and the target busy; 16 MiB of buffers at the default request size.
    public static final int WORKERS_DEFAULT = 16;

    /// The usual block size of file systems.
    public static final int SPARSE_BYTES_DEFAULT = 4096;

    /// The defaults, which assume nothing about the target.
    public static final CopyOptions DEFAULT = new CopyOptions(
            REQUEST_BYTES_DEFAULT, WORKERS_DEFAULT, SPARSE_BYTES_DEFAULT, 1, true, false, false, false, false);

    /// Validates the sizes.
    public CopyOptions {
        if (Integer.bitCount(requestBytes) != 1 || requestBytes < 1) {
            throw new IllegalArgumentException("the request size must be a power of two");
        }
        if (workers < 1) {
            throw new IllegalArgumentException("a copy needs a worker");
        }
        if (sparseBytes < 0) {
            throw new IllegalArgumentException("the block size for zero detection must not be negative");
        }
        if (Integer.bitCount(alignment) != 1 || alignment < 1 || alignment > requestBytes) {
            throw new IllegalArgumentException("the alignment must be a power of two, at most the request size");
        }
    }

    /// Returns how many of the workers have space in the memory budget, if each needs `buffers` buffers.
    int affordableWorkers(int buffers) {
        return Math.clamp(Budgets.COPY_BUFFERS / buffers / requestBytes, 1, workers);
    }

    /// Returns a copy for a target that reads as zeroes.
    public CopyOptions withTargetIsZero() {
        return with(true, topLayerOnly);
    }

    /// Returns a copy with other values of `targetIsZero` and `topLayerOnly`.
    public CopyOptions with(boolean isZero, boolean topOnly) {
        return new CopyOptions(
                requestBytes, workers, sparseBytes, alignment, useExtents, isZero, allocate, topOnly, anyOrder);
    }

    /// Returns a copy with another request size and number of workers.
    public CopyOptions withRequests(int bytes, int most) {
        return new CopyOptions(
                bytes, most, sparseBytes, alignment, useExtents, targetIsZero, allocate, topLayerOnly, anyOrder);
    }

    /// Returns a copy with another value of `allocate`.
    public CopyOptions withAllocation(boolean wanted) {
        return new CopyOptions(
                requestBytes,
                workers,
                sparseBytes,
                alignment,
                useExtents,
                targetIsZero,
                wanted,
                topLayerOnly,
                anyOrder);
    }

    /// Returns a copy for a target that prefers whole blocks of this size, a power of two.
    public CopyOptions withAlignment(int bytes) {
        return new CopyOptions(
                Math.max(requestBytes, bytes),
                workers,
                sparseBytes,
                bytes,
                useExtents,
                targetIsZero,
                allocate,
                topLayerOnly,
                anyOrder);
    }
}
