package dev.lockstep.block.filter.blkdebug;

/// The request limits that blkdebug simulates, in bytes; 0 for none.
///
/// @param align the request alignment, a power of two or 0
/// @param transferMax the maximum size of a read or write
/// @param zeroUnit the alignment of zero requests
/// @param zeroMax the maximum size of a zero request
/// @param discardUnit the alignment of discards, apart from their head and tail
/// @param discardMax the maximum size of a discard
record RequestLimits(int align, int transferMax, int zeroUnit, int zeroMax, int discardUnit, int discardMax) {
    /// The size of the next request, given the bytes left and a limit.
    static long piece(long left, int most) {
        return most == 0 ? left : Math.min(left, most);
    }
}
