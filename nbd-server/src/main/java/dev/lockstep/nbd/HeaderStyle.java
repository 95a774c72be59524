package dev.lockstep.nbd;

/// The framing of requests and replies in the transmission phase. It is fixed for the life of a connection.
public enum HeaderStyle {
    /// Requests of 28 bytes; a reply is one header and at most the bytes read. Errors are numbers.
    SIMPLE,
    /// Requests of 28 bytes; a reply may consist of several chunks, with holes, extents and error messages.
    STRUCTURED,
    /// Headers of 32 bytes both ways, with lengths of 64 bits; every reply is in chunks.
    EXTENDED;

    /// Whether replies come in chunks.
    public boolean chunks() {
        return this != SIMPLE;
    }
}
