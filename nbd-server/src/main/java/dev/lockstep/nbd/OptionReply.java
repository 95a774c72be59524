package dev.lockstep.nbd;

/// A server's reply to an [Option].
public sealed interface OptionReply {
    /// Whether this is the final reply to its option.
    default boolean isLast() {
        return this instanceof Ack || this instanceof Refusal;
    }

    /// Accepted, or the end of a list.
    record Ack() implements OptionReply {}

    /// One export of a listing.
    record Server(String name, String description) implements OptionReply {}

    /// Size and transmission flags of the export asked for.
    record InfoExport(long size, int transmissionFlags) implements OptionReply {}

    /// The export's canonical name.
    record InfoName(String name) implements OptionReply {}

    /// The export's description.
    record InfoDescription(String description) implements OptionReply {}

    /// The export's block size constraints, in bytes.
    ///
    /// @param minimum the required alignment of offsets and lengths
    /// @param preferred the most efficient alignment
    /// @param maximum the largest payload
    record InfoBlockSize(int minimum, int preferred, long maximum) implements OptionReply {}

    /// A metadata context.
    ///
    /// @param id the context ID in BLOCK_STATUS replies; 0 in a listing
    record MetaContext(int id, String name) implements OptionReply {}

    /// An error reply.
    ///
    /// @param type one of `REP_ERR_*`
    /// @param message for the client's user; may be empty
    record Refusal(int type, String message) implements OptionReply {}

    /// A reply, or an item of information, that this implementation does not know.
    record Unknown(int type) implements OptionReply {}
}
