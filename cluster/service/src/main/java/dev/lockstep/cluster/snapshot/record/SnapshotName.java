package dev.lockstep.cluster.snapshot.record;

import dev.lockstep.cluster.catalog.Names;

/// A snapshot as users write it: `vm1@before`.
///
/// @param subject the name of a volume or a guest
public record SnapshotName(String subject, String name) {
    /// Parses a name, and rejects other text with an [IllegalArgumentException].
    public static SnapshotName parse(String text) {
        // A guest's name may contain the separator.
        int at = text.lastIndexOf('@');
        if (at <= 0) {
            throw new IllegalArgumentException(
                    "%s is not the name of a snapshot; write it like vm1@before".formatted(Names.quote(text)));
        }
        Names.checkLabel("snapshot name", text.substring(at + 1));
        return new SnapshotName(text.substring(0, at), text.substring(at + 1));
    }

    @Override
    public String toString() {
        return subject + "@" + name;
    }
}
