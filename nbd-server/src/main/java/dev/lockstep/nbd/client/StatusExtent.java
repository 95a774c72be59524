package dev.lockstep.nbd.client;

/// An extent of a metadata context.
///
/// @param offset in bytes
/// @param length in bytes, at least 1
/// @param flags as the context defines them; more than 32 bits only with extended headers
public record StatusExtent(long offset, long length, long flags) {
    /// Returns the exclusive end offset.
    public long end() {
        return offset + length;
    }
}
