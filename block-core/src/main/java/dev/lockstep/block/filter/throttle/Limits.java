package dev.lockstep.block.filter.throttle;

/// The limits of a throttle group.
///
/// @param requests the IOPS limits
/// @param bytes the bandwidth limits
/// @param requestBytes a request counts as its size divided by this, but at least as one; 0 to count every request
///     as one
public record Limits(Split requests, Split bytes, long requestBytes) {
    /// No limits.
    public static final Limits NONE = new Limits(Split.UNLIMITED, Split.UNLIMITED, 0);

    /// Returns limits for reads and writes together, without bursts. 0 stands for no limit.
    public static Limits ofTotals(long iops, long bytesPerSecond) {
        return new Limits(
                new Split(new Rate(iops, 0, 1), Rate.UNLIMITED, Rate.UNLIMITED),
                new Split(new Rate(bytesPerSecond, 0, 1), Rate.UNLIMITED, Rate.UNLIMITED),
                0);
    }

    /// A total limit, or separate limits for reads and writes.
    ///
    /// @param total the limit for reads and writes together
    /// @param reads the limit for reads
    /// @param writes the limit for writes, zeroes and discards
    public record Split(Rate total, Rate reads, Rate writes) {
        /// No limit.
        public static final Split UNLIMITED = new Split(Rate.UNLIMITED, Rate.UNLIMITED, Rate.UNLIMITED);

        /// @throws IllegalArgumentException if a total limit is combined with a read or write limit
        public Split {
            if (total.isLimited() && (reads.isLimited() || writes.isLimited())) {
                throw new IllegalArgumentException(
                        "bps/iops/max total values and read/write values cannot be used at the same time");
            }
        }
    }

    /// @throws IllegalArgumentException if a size is given that limits nothing
    public Limits {
        if (requestBytes < 0) {
            throw new IllegalArgumentException("the size of a request is negative");
        }
    }
}
