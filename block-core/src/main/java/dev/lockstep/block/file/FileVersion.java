package dev.lockstep.block.file;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/// What the operating system shows about an image: which one it is, and when it was last written.
///
/// @param identity see [ImageIdentity#of]; empty if only its name identifies the image
/// @param modified the modification time; empty for a device, and wherever a later write is expected
/// @hidden
public record FileVersion(String identity, String modified) {
    public static final FileVersion UNKNOWN = new FileVersion("", "");

    /// How an image relates to a recorded one.
    public enum Change {
        /// It has the recorded identity, and no time contradicts the record.
        SAME,
        /// It has another identity and the recorded time, as after `cp -a`.
        COPIED,
        /// It has the recorded identity and another time.
        TOUCHED,
        /// It has another identity, and not the recorded time.
        OTHER,
        /// One of the two has no identity.
        UNKNOWN
    }

    /// Returns the version of a file or a block device. The call may hang.
    public static FileVersion of(Path image) throws IOException {
        return stored(
                ImageIdentity.of(image),
                Files.isRegularFile(image) ? Files.getLastModifiedTime(image).toString() : "");
    }

    /// Returns a version from stored texts, in which a path or a URI may stand in the place of an identity.
    public static FileVersion stored(String identity, String modified) {
        return identity.startsWith("file ") || ImageIdentity.isOfDevice(identity)
                ? new FileVersion(identity, modified)
                : UNKNOWN;
    }

    public FileVersion withoutTime() {
        return new FileVersion(identity, "");
    }

    /// Compares this recorded version with the one that was found.
    public Change compare(FileVersion found) {
        if (identity.isEmpty() || found.identity.isEmpty()) {
            return Change.UNKNOWN;
        }
        if (identity.equals(found.identity)) {
            return modified.isEmpty() || found.modified.isEmpty() || hasTimeOf(found) ? Change.SAME : Change.TOUCHED;
        }
        return hasTimeOf(found) ? Change.COPIED : Change.OTHER;
    }

    /// Whether both versions have the same identity, whatever their times.
    public boolean hasIdentityOf(FileVersion other) {
        return !identity.isEmpty() && identity.equals(other.identity);
    }

    public boolean hasTimeOf(FileVersion other) {
        return !modified.isEmpty() && modified.equals(other.modified);
    }
}
