package dev.lockstep.block.open;

/// Parses sizes such as `1048576`, `1M`, `1.5GiB` and `0x200`.
///
/// @deprecated use [Numbers#bytes(String)], which does not accept the suffixes `MB` and `MiB`
@Deprecated
public final class ByteCount {
    private ByteCount() {}

    /// Returns the size in bytes.
    ///
    /// @throws IllegalArgumentException if the text is not a size
    public static long parse(String text) {
        return Numbers.bytes(text.replaceFirst("(?<=[kKmMgGtTpP])i?[bB]$", ""));
    }
}
