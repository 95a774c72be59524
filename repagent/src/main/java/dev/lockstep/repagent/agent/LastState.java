package dev.lockstep.repagent.agent;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.colo.runtime.Deadline;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Detects that a disk's file was modified while no agent had it open. While the file is closed, its size and
/// modification time are stored beside the write-intent bitmap. After a crash, the bitmap's own modification time
/// shows when the agent last ran.
public final class LastState implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    /// How long after the bitmap's modification time the agent may still have written to the disk.
    private static final Duration CRASH_MARGIN = Duration.ofSeconds(30);

    private final Path file;
    private final Duration margin;
    private final String found;
    private final @Nullable FileTime changed;
    private final @Nullable FileTime inodeChanged;
    private @Nullable Path note;
    private volatile Deadline closing = Deadline.after(Duration.ZERO);

    /// Records the file's size and time. Call it before opening the file, because opening may modify it.
    public LastState(Path file) throws IOException {
        this(file, CRASH_MARGIN);
    }

    LastState(Path file, Duration margin) throws IOException {
        this.file = file;
        this.margin = margin;
        changed = Files.isRegularFile(file) ? Files.getLastModifiedTime(file) : null;
        inodeChanged = changed == null ? null : inodeTime(file);
        found = describe();
    }

    /// Returns the time of the inode's last change, which `cp -p` and `rsync -t` do not preserve.
    private static FileTime inodeTime(Path file) throws IOException {
        return (FileTime) Files.getAttribute(file, "unix:ctime");
    }

    /// Describes the file. The result is empty for a block device, which has no usable modification time.
    private String describe() throws IOException {
        return Files.isRegularFile(file)
                ? "%d bytes, changed at %d\n"
                        .formatted(
                                Files.size(file),
                                Files.getLastModifiedTime(file).to(TimeUnit.NANOSECONDS))
                : "";
    }

    private static Path note(Path log) {
        return Path.of(log + ".closed");
    }

    /// Whether the file was modified after it was closed, or after its agent crashed.
    public boolean isOutdated(Path log) throws IOException {
        Path last = note(log);
        // A full drive or a crash can leave an empty file.
        if (Files.exists(last) && Files.size(last) > 0) {
            return !Files.readString(last, StandardCharsets.ISO_8859_1).equals(found);
        }
        return Files.exists(log)
                && (isLongAfter(changed, Files.getLastModifiedTime(log)) || isLongAfter(inodeChanged, inodeTime(log)));
    }

    private boolean isLongAfter(@Nullable FileTime time, FileTime other) {
        return time != null && time.toInstant().isAfter(other.toInstant().plus(margin));
    }

    /// Updates the bitmap's modification time. Must be called more often than [#CRASH_MARGIN].
    static void confirm(Path log) {
        try {
            FileCalls.run(() -> Files.setLastModifiedTime(log, FileTime.from(Instant.now())));
        } catch (IOException e) {
            LOG.debug("cannot set the modification time of {}: {}", log, e.getMessage());
        }
    }

    /// Deletes the stored state, because the bitmap tracks the disk from now on.
    public void follow(Path log) throws IOException {
        note = note(log);
        FileCalls.run(() -> Files.deleteIfExists(note));
    }

    /// Calls [#follow] for a file that the caller neither opens nor closes. A failure only causes a comparison later.
    void followNode(Path log) {
        try {
            follow(log);
        } catch (IOException e) {
            LOG.warn("cannot delete {}: {}", note, e.getMessage());
        }
    }

    /// Stores the state of such a file when its protection ends.
    void closeNode() {
        closing = Deadline.after(CRASH_MARGIN);
        storeAgain();
    }

    /// Repeats a recent [#closeNode], because an image format may write to its file when it is closed afterwards.
    void storeAgain() {
        try {
            if (!closing.hasPassed()) {
                close();
            }
        } catch (IOException e) {
            LOG.warn("cannot write {}: {}", note, e.getMessage());
        }
    }

    /// Stores the file's size and time. Call it after closing the file.
    @Override
    public void close() throws IOException {
        if (note != null) {
            // After a power failure the two must still agree.
            if (changed != null && Files.exists(file)) {
                DirectorySync.withMetadata(file);
            }
            FileCalls.run(() -> Files.writeString(note, describe()));
            DirectorySync.withMetadata(note);
        }
    }
}
