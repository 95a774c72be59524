package dev.lockstep.repagent.agent;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Detects that a disk's file was modified while no agent had it open. While the file is closed, its size and
/// modification time are stored beside the write-intent bitmap. After a crash, the bitmap's own modification time
/// shows when the agent last ran. The disk's other files, such as backing images, follow on further lines.
public final class LastState implements AutoCloseable {
    static final String SUFFIX = ".closed";

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    private static final Duration CRASH_MARGIN = Duration.ofMillis(FileVersion.AGENT_MARGIN_MILLIS);

    private final Path file;
    private final Duration margin;
    private final String found;

    /// The file's times before it was opened; 0 for a block device.
    private final long modifiedMillis;

    private final long changedMillis;
    private volatile List<Path> others = List.of();
    private @Nullable Path note;
    private volatile Deadline closing = Deadline.after(Duration.ZERO);

    /// Records the file's size and time. Call it before opening the file, because opening may modify it.
    public LastState(Path file) throws IOException {
        this(file, CRASH_MARGIN);
    }

    LastState(Path file, Duration margin) throws IOException {
        this.file = file;
        this.margin = margin;
        found = describe(file);
        modifiedMillis = modifiedMillis(file);
        changedMillis = found.isEmpty() ? 0 : FileVersion.changedMillis(file);
    }

    /// Also covers the other files that an open disk has now.
    public void includeFilesOf(Gate disk) {
        others = Node.filesBehind(disk).stream()
                .filter(name -> !NeededFiles.isSameFile(name, file.toString()))
                .map(Path::of)
                .toList();
    }

    private static long modifiedMillis(Path file) throws IOException {
        return FileVersion.of(file).modified(TimeUnit.MILLISECONDS);
    }

    private String describeOthers() throws IOException {
        StringBuilder lines = new StringBuilder();
        for (Path other : others) {
            lines.append(describe(other));
        }
        return lines.toString();
    }

    /// Describes a file. The result is empty for a block device, which has no usable modification time.
    private static String describe(Path file) throws IOException {
        return Files.isRegularFile(file)
                ? "%d bytes, changed at %d\n"
                        .formatted(Files.size(file), FileVersion.of(file).modified(TimeUnit.NANOSECONDS))
                : "";
    }

    private static Path note(Path log) {
        return Path.of(log + SUFFIX);
    }

    /// Whether the file was modified after it was closed, or after its agent crashed.
    public boolean isOutdated(Path log) throws IOException {
        Path last = note(log);
        // A full drive or a crash can leave an empty file.
        if (Files.exists(last) && Files.size(last) > 0) {
            String stored = Files.readString(last, StandardCharsets.ISO_8859_1);
            // Earlier releases stored no other files.
            return !stored.equals(found) && !stored.equals(found + describeOthers());
        } else if (!Files.exists(log)) {
            return false;
        }
        long ranUntil = modifiedMillis(log) + margin.toMillis();
        for (Path other : others) {
            if (modifiedMillis(other) > ranUntil) {
                return true;
            }
        }
        return modifiedMillis > ranUntil || changedMillis > FileVersion.changedMillis(log) + margin.toMillis();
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

    /// Stores the state of such a file when its protection ends. A snapshot or a job may have changed the disk's files.
    void closeNode(Gate disk) {
        includeFilesOf(disk);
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
            if (!found.isEmpty() && Files.exists(file)) {
                DirectorySync.withMetadata(file);
            }
            Path path = note;
            FileCalls.run(() -> Files.writeString(SideFiles.createIfMissing(path), describe(file) + describeOthers()));
            DirectorySync.withMetadata(note);
        }
    }
}
