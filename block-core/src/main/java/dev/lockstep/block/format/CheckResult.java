package dev.lockstep.block.format;

/// The result of a consistency check, with the fields of `qemu-img check --output=json`.
///
/// @param corruptions inconsistencies that remain
/// @param leaks leaked clusters that remain
/// @param checkErrors parts of the image that could not be read
/// @param corruptionsFixed inconsistencies that were repaired
/// @param leaksFixed leaks that were repaired
/// @param imageEndOffset the end of the last cluster in use
/// @param totalClusters clusters of the virtual disk
/// @param allocatedClusters clusters that are allocated in the image
/// @param fragmentedClusters allocated clusters that do not follow their predecessor in the file
/// @param compressedClusters clusters that are compressed
/// @param lost clusters or tables that the repair dropped because their data is not in the file
public record CheckResult(
        long corruptions,
        long leaks,
        long checkErrors,
        long corruptionsFixed,
        long leaksFixed,
        long imageEndOffset,
        long totalClusters,
        long allocatedClusters,
        long fragmentedClusters,
        long compressedClusters,
        long lost) {
    /// A result without findings or statistics.
    public static final CheckResult CLEAN = new CheckResult(0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0);

    /// A result with one repaired corruption and no statistics.
    public static final CheckResult ONE_FIXED = new CheckResult(0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0);

    /// Returns whether there are no errors and no leaks.
    public boolean isClean() {
        return corruptions == 0 && leaks == 0 && checkErrors == 0;
    }

    /// Returns whether the image is safe to use. Leaks are harmless.
    public boolean isSound() {
        return corruptions == 0 && checkErrors == 0;
    }

    /// Returns the sum of two results.
    public CheckResult plus(CheckResult more) {
        return new CheckResult(
                corruptions + more.corruptions,
                leaks + more.leaks,
                checkErrors + more.checkErrors,
                corruptionsFixed + more.corruptionsFixed,
                leaksFixed + more.leaksFixed,
                imageEndOffset + more.imageEndOffset,
                totalClusters + more.totalClusters,
                allocatedClusters + more.allocatedClusters,
                fragmentedClusters + more.fragmentedClusters,
                compressedClusters + more.compressedClusters,
                lost + more.lost);
    }

    /// Returns this result with the repairs made since `before` and the number of clusters [#lost] by
    /// them.
    public CheckResult since(CheckResult before, long lostSince) {
        return new CheckResult(
                corruptions,
                leaks,
                checkErrors,
                Math.max(0, before.corruptions - corruptions),
                Math.max(0, before.leaks - leaks),
                imageEndOffset,
                totalClusters,
                allocatedClusters,
                fragmentedClusters,
                compressedClusters,
                lostSince);
    }
}
