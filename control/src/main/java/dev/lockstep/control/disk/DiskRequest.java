package dev.lockstep.control.disk;

import dev.lockstep.control.command.Argument;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Arguments of `disk-start`.
record DiskRequest(
        @Argument("The disk's name in `query-disks`.") String disk,
        @Argument("What to do.") Type type,

        @Argument("The new image of a move or a snapshot; the base of a merge or a pull.") @Nullable
        String image,

        @Argument("The format of a new image.") @Nullable String format,

        @Argument(value = "The rate limit in bytes per second; 0 for none.", otherwise = "0")
        long speed,

        @Argument(
                value = "Whether to overwrite a target that contains data, or a merge's shared base.",
                otherwise = "false")
        boolean force,

        @Argument(value = "Whether encrypted data may be stored as plain text.", otherwise = "false")
        boolean decrypt,

        @Argument(
                value = "Whether a move copies only the top image, and keeps its backing images.",
                otherwise = "false")
        boolean shallow) {
    enum Type {
        MOVE,
        SNAPSHOT,
        MERGE,
        PULL
    }

    /// Whether a running operation has the result that this request asks for. A running snapshot may already have
    /// switched, and its base then lacks the latest writes.
    boolean repeats(DiskRequest other) {
        return type == other.type
                && type != Type.SNAPSHOT
                && shallow == other.shallow
                && Objects.equals(image, other.image)
                && Objects.equals(format, other.format);
    }
}
