package dev.lockstep.colo.store;

import dev.lockstep.block.checksum.ImageCheck;
import dev.lockstep.block.file.ImageIdentity;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/// Decides whether disks that a lock file does not describe still hold its data, because they were copied or touched.
///
/// A lock file has a line with its own inode number and time of birth, which shows that it is a copy. The line is
/// removed when a node has started with another disk, whose checksums then replace those of the right one.
final class Relocation {
    private static final String LOCK = "lock ";

    /// The rule that has decided, in the order in which they are tried.
    enum Rule {
        /// The disks are too small, have changed without the lock file after a crash, or another disk has been
        /// in their place.
        REPLACED,
        /// A member's were copied with the lock file after a crash and after the last store, with their times. The
        /// write-intent bitmap would not cover the writes during an earlier copy.
        COPIED_AFTER_CRASH,
        /// They were copied with the lock file, and have the modification times of the stop.
        COPIED,
        /// Every block matches its checksum.
        VERIFIED,
        /// They match wherever a checksum is current; see [ImageCheck#MATCHES_PARTLY].
        PARTLY_VERIFIED,
        /// Neither the times nor the checksums show that these are the disks.
        UNPROVEN
    }

    /// Reads the disks completely, and compares them with their checksums.
    interface Content {
        ImageCheck check(boolean hasCrashed) throws IOException;
    }

    private final Path lockFile;

    /// The line with the inode number, and the time of birth if the file system reports one.
    private final String line;

    Relocation(Path lockFile) throws IOException {
        this.lockFile = lockFile;
        line = LOCK
                + Files.getAttribute(lockFile, "unix:ino")
                + (ImageIdentity.reportsBirthTime(lockFile) ? " " + Files.getAttribute(lockFile, "creationTime") : "");
    }

    /// Returns the line that identifies the lock file.
    String line() {
        return line + "\n";
    }

    static boolean isLine(String line) {
        return line.startsWith(LOCK);
    }

    /// @param fits the result of [DiskMarks#mayBeCopies]
    Rule decide(DiskMarks marks, List<String> lines, boolean fits, boolean isMember, Content content)
            throws IOException {
        boolean hasCrashed = lines.stream().noneMatch(it -> it.startsWith(DiskMarks.STOPPED));
        boolean isCopy = !lines.contains(line);
        if (!fits || lines.stream().noneMatch(Relocation::isLine)) {
            return Rule.REPLACED;
        }
        if (marks.hasOtherDevice(lines)) {
            // A device has no times. The checksum file itself shows a crash, after which it proves nothing here.
            return rule(content.check(/* hasCrashed= */ false));
        }
        if (hasCrashed && !isCopy) {
            return Rule.REPLACED;
        }
        if (hasCrashed && isMember && marks.wereCopiedAfter(StateFile.storedMillis(lockFile))) {
            return Rule.COPIED_AFTER_CRASH;
        }
        if (!hasCrashed && isCopy && marks.haveTimesOfStop(lines)) {
            return Rule.COPIED;
        }
        return rule(content.check(hasCrashed));
    }

    private static Rule rule(ImageCheck check) {
        return switch (check) {
            case MATCHES -> Rule.VERIFIED;
            case MATCHES_PARTLY -> Rule.PARTLY_VERIFIED;
            case UNPROVEN -> Rule.UNPROVEN;
        };
    }
}
