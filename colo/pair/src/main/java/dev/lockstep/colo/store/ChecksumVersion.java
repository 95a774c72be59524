package dev.lockstep.colo.store;

import java.util.Optional;

/// Identifies one state of a member's checksum file.
///
/// @param label the state file's sequence number when the process opened or closed the checksum file
/// @param serial the checksum file's own number, which grows with each sync of new content
public record ChecksumVersion(long label, long serial) {
    /// Parses the value of the state file's line `checksums`.
    ///
    /// @throws IllegalArgumentException if it is malformed
    static ChecksumVersion parse(String text) {
        int space = text.indexOf(' ');
        return new ChecksumVersion(
                Long.parseLong(text.substring(0, Math.max(space, 0))), Long.parseLong(text.substring(space + 1)));
    }

    String format() {
        return label + " " + serial;
    }

    /// Whether this version is neither older nor newer than a record, which has a line `checksums` and a number.
    boolean belongsTo(Optional<ChecksumVersion> recorded, long sequence) {
        return recorded.filter(it -> !isOlderThan(it)).isPresent() && label <= sequence;
    }

    boolean isOlderThan(ChecksumVersion other) {
        return label == other.label ? serial < other.serial : label < other.label;
    }
}
