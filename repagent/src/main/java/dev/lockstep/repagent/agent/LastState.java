package dev.lockstep.repagent.agent;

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

/// Notices that a disk's file was changed while no agent had it. Its length and the time of its
/// last change are kept beside the agent's log while it is closed. After a crash the log's own time
/// says when the agent lived last.
public final class LastState implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    /// So long after the log's time the agent may still have written to the disk.
    private static final Duration AFTERLIFE = Duration.ofSeconds(30);

    private final Path file;
    private final String found;
    private final @Nullable FileTime changed;
    private @Nullable Path note;

    /// Looks at a file that nobody has opened yet: opening may change it.
    public LastState(Path file) throws IOException {
        this.file = file;
        changed = Files.isRegularFile(file) ? Files.getLastModifiedTime(file) : null;
        found = look();
    }

    /// A block device does not tell when it was changed.
    private String look() throws IOException {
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

    /// Whether it was changed since it was closed, or since its agent crashed.
    public boolean isOutdated(Path log) throws IOException {
        Path last = note(log);
        if (Files.exists(last)) {
            return !Files.readString(last, StandardCharsets.ISO_8859_1).equals(found);
        }
        return changed != null
                && Files.exists(log)
                && changed.toInstant()
                        .isAfter(Files.getLastModifiedTime(log).toInstant().plus(AFTERLIFE));
    }

    /// Notes that the agent lives. Called more often than [#AFTERLIFE].
    static void confirm(Path log) {
        try {
            Files.setLastModifiedTime(log, FileTime.from(Instant.now()));
        } catch (IOException e) {
            LOG.debug("the time of {} cannot be set: {}", log, e.getMessage());
        }
    }

    /// The log follows the disk from now on.
    public void follow(Path log) throws IOException {
        note = note(log);
        Files.deleteIfExists(note);
    }

    /// Called once the file is closed.
    @Override
    public void close() throws IOException {
        if (note != null) {
            Files.writeString(note, look());
        }
    }
}
