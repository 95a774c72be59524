package dev.lockstep.block.format;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.format.MappingLog.Change;
import dev.lockstep.block.format.MappingLogFile.Contents;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/// Finds the [MappingLog] that a killed process has left, and decides whether it still applies. All methods block.
final class MappingLogReader {
    private static final Logger LOG = LoggerFactory.getLogger(MappingLogReader.class);

    private final String description;
    private final MappingLogStorage storage;
    private final MappingLogSite site;
    private final int token;
    private final boolean readOnly;

    private @Nullable Path found;
    private boolean hasLoss;

    /// @param token that of the image, or 0
    MappingLogReader(MappingLogStorage storage, MappingLogSite site, int token, boolean readOnly) {
        description = storage.image().description();
        this.storage = storage;
        this.site = site;
        this.token = token;
        this.readOnly = readOnly;
    }

    /// Returns the changes to replay, oldest first. For a writer, it also deletes the logs that have none.
    List<Change> read() throws BlockException {
        List<Path> logs = site.paths().stream()
                .filter(it -> Files.exists(it, NOFOLLOW_LINKS))
                .toList();
        if (logs.isEmpty() && token != 0) {
            logs = findCopiedLog();
        }
        for (Path path : logs) {
            List<Change> changes = readOrRefuse(path);
            if (!changes.isEmpty()) {
                found = path;
                return changes;
            }
        }
        return List.of();
    }

    /// Returns the log that has been copied together with the image, or else reports the loss.
    private List<Path> findCopiedLog() {
        try {
            for (Path path : site.strayLogs()) {
                Contents log = site.isTrusted(path) ? MappingLogFile.read(path) : null;
                if (log != null && log.token() == token) {
                    return List.of(path);
                }
            }
        } catch (IOException e) {
            LOG.debug("{}: cannot search its directory: {}", description, e.toString());
        }
        hasLoss = true;
        LOG.atLevel(readOnly ? Level.INFO : Level.WARN)
                .log("{}: it was not closed and has no mapping log; unflushed writes may be lost", description);
        return List.of();
    }

    private List<Change> readOrRefuse(Path path) throws BlockException {
        try {
            if (site.isTrusted(path)) {
                return read(path);
            }
            if (token != 0) {
                throw new IOException("it belongs to " + Files.getOwner(path, NOFOLLOW_LINKS));
            }
            reject(path, "its owner cannot write the image");
        } catch (IOException e) {
            if (!readOnly) {
                throw new BlockException(
                        Kind.IO,
                        ("cannot open %s: its last unflushed writes are in %s, which cannot be replayed: %s. Give that"
                                        + " file the image's owner and mode, and use the release that wrote it, or"
                                        + " delete it to lose those writes")
                                .formatted(description, path, FileErrors.reason(e)),
                        e);
            }
            reject(path, e.toString());
        }
        return List.of();
    }

    private List<Change> read(Path path) throws IOException {
        Contents log = MappingLogFile.read(path);
        if (log != null && !log.changes().isEmpty()) {
            String objection = objection(log);
            if (objection == null) {
                if (!readOnly) {
                    MappingLogFile.beginReplay(path);
                }
                return log.changes();
            }
            reject(path, objection);
        }
        if (!readOnly) {
            MappingLogFile.remove(path);
        }
        return List.of();
    }

    /// Returns why a log must not be replayed, or null.
    private @Nullable String objection(Contents log) throws IOException {
        if (log.token() != token) {
            return "another program has opened the image for writing, or it was replaced";
        }
        if (log.origin() != site.origin(token)) {
            return "the host has restarted, or the storage was attached again or is another one";
        }
        Set<Long> servers = storage.servers();
        if (servers == null || !log.servers().containsAll(servers)) {
            return "the server of an export has restarted, or does not respond";
        }
        Path image = site.image();
        if (image == null || !site.hasTimes() || FileVersion.changedMillis(image) <= log.latestMillis()) {
            return null;
        }
        // A new owner, mode or name leaves this time as it was.
        long modified = Files.getLastModifiedTime(image).toMillis();
        // A copy that was taken while the writer ran has the token too, so only this time shows that it was restored.
        return modified < log.earliestMillis() || modified > log.latestMillis()
                ? "the image has been modified or replaced since"
                : null;
    }

    /// Reports that the changes from [#read] contradict the image.
    void rejectChanges() {
        reject(found, "the image's tables have changed since");
    }

    private void reject(@Nullable Path path, String reason) {
        hasLoss = true;
        LOG.warn("{}: not replaying the unflushed writes in {}: {}", description, path, reason);
    }

    /// Whether writes of the killed process may be missing.
    boolean hasLoss() {
        return hasLoss;
    }

    /// Deletes the log, once a writer has committed or rejected its changes.
    void finish() throws IOException {
        if (found != null && !readOnly) {
            MappingLogFile.remove(found);
        }
    }
}
