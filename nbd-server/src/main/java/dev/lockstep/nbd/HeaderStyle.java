package dev.lockstep.nbd;

/// The framing of requests and replies in the transmission phase. It is fixed for the life of a connection.
public enum HeaderStyle {
    /// 28-byte requests. A reply is one header followed by any read data. Errors are numeric only.
    SIMPLE,
    /// Requests of 28 bytes; a reply may consist of several chunks, with holes, extents and error messages.
    STRUCTURED,
    /// 32-byte headers in both directions, with 64-bit lengths. Every reply consists of chunks.
    EXTENDED;

    /// Whether replies come in chunks.
    public boolean chunks() {
        return this != SIMPLE;
    }
}
