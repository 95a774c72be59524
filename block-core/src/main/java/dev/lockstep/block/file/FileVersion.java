package dev.lockstep.block.file;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Instant;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;

/// What the operating system shows about an image: which one it is, and when it was last written.
///
/// @param identity see [ImageIdentity#of]; empty if only its name identifies the image
/// @param modified the modification time; empty for a device, and wherever a later write is expected
public record FileVersion(String identity, String modified) {
    public static final FileVersion UNKNOWN = new FileVersion("", "");

    /// How much later than its checksum marks a crashed pair may have modified an image. The node sets their time
    /// once a second while it writes.
    public static final long CHECKSUM_MARGIN_MILLIS = 2_000;

    /// How much later than its state file a crashed node may have modified an image. It stores a stamp within two
    /// intervals of 5 s after each write of a client.
    public static final long STAMP_MARGIN_MILLIS = 10_000;

    /// How much later than its write-intent bitmap a crashed agent may have modified an image. The agent sets that
    /// time every 10 s, and a busy drive may delay it twice as long.
    public static final long AGENT_MARGIN_MILLIS = 30_000;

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

    /// Returns when a file's data or attributes last changed. No program can set that time, so `cp -p` does not keep
    /// it.
    public static long changedMillis(Path file) throws IOException {
        return ((FileTime) Files.getAttribute(file, "unix:ctime")).toMillis();
    }

    /// Returns a text that differs after every change of a file, even if its modification time was set back. It is
    /// empty for a device, and on FUSE, where the times of an export need not follow the writes to its disk.
    ///
    /// @param attributes the further `unix:` attributes in the text, which callers store
    public static Optional<String> changeMark(Path file, String attributes) throws IOException {
        return Files.isRegularFile(file) && !Files.getFileStore(file).type().startsWith("fuse")
                ? Optional.of(new TreeMap<>(Files.readAttributes(file, "unix:ctime," + attributes)).toString())
                : Optional.empty();
    }

    /// Returns the modification time since 1970; 0 if there is none.
    public long modified(TimeUnit unit) {
        return modified.isEmpty() ? 0 : FileTime.from(Instant.parse(modified)).to(unit);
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
