package dev.lockstep.repagent;

import java.nio.ByteBuffer;

/// A place in the replication history of a volume. The agent and the hub each store one.
///
/// @param history identifies the machine on its hub
/// @param token identifies a connection, and is greater for each later one; 0 if no hub has assigned one
/// @param acknowledged a sequence number that the hub has acknowledged
@SuppressWarnings("InvalidBlockTag")
public record Position(long history, long token, long acknowledged) {
    /// The position of a volume without a history.
    public static final Position NONE = new Position(0, 0, 0);

    /// Reads a position from a buffer.
    public static Position read(ByteBuffer from) {
        return new Position(from.getLong(), from.getLong(), from.getLong());
    }

    /// Appends this position to a buffer, and returns the buffer.
    public ByteBuffer appendTo(ByteBuffer to) {
        return to.putLong(history).putLong(token).putLong(acknowledged);
    }

    /// Whether this position precedes another one of the same history.
    public boolean isBefore(Position other) {
        return token == other.token ? acknowledged < other.acknowledged : token < other.token;
    }
}
