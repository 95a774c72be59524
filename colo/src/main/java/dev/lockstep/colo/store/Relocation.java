package dev.lockstep.colo.store;

import dev.lockstep.block.file.ImageIdentity;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.time.Instant;
import java.util.List;
import java.util.Optional;

/// Tells images that were copied together with their state file from images that were replaced alone.
///
/// A lock file has a line with its own inode number and time of birth, which shows that it is a copy. Time stamps then
/// show whether an image was copied after its last write. A copy of a running node may be older than its state.
final class Relocation {
    private static final String LOCK = "lock ";

    private final Path lockFile;

    /// The inode number, and the time of birth if the file system reports one.
    private final List<String> identity;

    Relocation(Path lockFile) throws IOException {
        this.lockFile = lockFile;
        String inode = Files.getAttribute(lockFile, "unix:ino").toString();
        identity = ImageIdentity.reportsBirthTime(lockFile)
                ? List.of(inode, attributes(lockFile).creationTime().toString())
                : List.of(inode);
    }

    private static BasicFileAttributes attributes(Path file) throws IOException {
        return Files.readAttributes(file, BasicFileAttributes.class);
    }

    /// Returns the line that identifies the lock file.
    String line() {
        return LOCK + String.join(" ", identity) + "\n";
    }

    static boolean isLine(String line) {
        return line.startsWith(LOCK);
    }

    /// Whether the lock file is a copy of the one that had these lines.
    boolean hasMoved(List<String> lines) {
        return lines.stream().filter(Relocation::isLine).anyMatch(line -> {
            List<String> stored = List.of(line.substring(LOCK.length()).split(" ", -1));
            int known = Math.min(stored.size(), identity.size());
            return !stored.subList(0, known).equals(identity.subList(0, known));
        });
    }

    /// Whether an image has everything that its original had when the node ended.
    ///
    /// @param modified the image's modification time before it was opened
    /// @param stopped the original's modification time; empty after a crash
    boolean isComplete(Path image, Instant modified, Optional<Instant> stopped) throws IOException {
        Instant copied = attributes(image).creationTime().toInstant();
        if (stopped.isPresent()) {
            Instant original = stopped.get();
            // Some tools keep only the seconds, and some set the time of the copy.
            return modified.equals(original)
                    || modified.equals(Instant.ofEpochSecond(original.getEpochSecond()))
                    || (modified.isAfter(original) && !copied.isBefore(original));
        }
        // The write-intent bitmap covers the writes during the copy only if no record was stored meanwhile.
        for (Path file : List.of(StateFile.slot(lockFile, 0), StateFile.slot(lockFile, 1))) {
            if (!Files.exists(file)
                    || Files.getLastModifiedTime(file).toInstant().isAfter(copied)) {
                return false;
            }
        }
        return true;
    }
}
