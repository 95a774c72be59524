package dev.lockstep.block;

/// Limits the work of [BlockDevice#extents] when the caller needs only the first extent, as an NBD
/// client does that sets `NBD_CMD_FLAG_REQ_ONE`.
///
/// The limit is a scoped value, so it reaches the driver through any filter on the calling thread.
/// It is only a hint: `extents` may always stop early, and a driver may ignore it.
@SuppressWarnings("InvalidBlockTag")
public final class ExtentLimit {
    /// The first extent and its successor, which proves where the first one ends.
    private static final int FIRST_AND_NEXT = 2;

    private static final ScopedValue<Boolean> FIRST_ONLY = ScopedValue.newInstance();

    private ExtentLimit() {}

    /// Runs a query, with the limit if `firstOnly` is set.
    public static <T> T run(boolean firstOnly, IoCall<T, BlockException> query) throws BlockException {
        return ScopedValue.where(FIRST_ONLY, firstOnly).call(query::run);
    }

    /// Returns the extent that begins at `offset`, without examining the rest of the range.
    public static Extent first(BlockDevice device, long offset, long length) throws BlockException {
        return run(true, () -> device.extents(offset, length)).getFirst();
    }

    /// Returns the first offset from `from` on at which a device may have data, or its size if it reports none there.
    public static long firstData(BlockDevice device, long from) {
        long at = from;
        try {
            for (Extent next; at < device.size(); at = next.end()) {
                next = first(device, at, device.size() - at);
                if (next.kind() == Extent.Kind.DATA) {
                    return at;
                }
            }
            return device.size();
        } catch (BlockException _) {
            return at;
        }
    }

    /// Whether the current thread's caller needs only the first extent.
    public static boolean isFirstOnly() {
        return FIRST_ONLY.orElse(false);
    }

    /// Returns how many extents a driver should collect whose usual maximum is `max`.
    public static int of(int max) {
        return isFirstOnly() ? FIRST_AND_NEXT : max;
    }
}
