package dev.lockstep.cluster.backup;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.colo.runtime.Deadline;
import dev.lockstep.colo.runtime.Task;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// This host's copies of the schedules' [Destination]s. Thread-safe.
///
/// A schedule names its destination by a random ID, so that etcd and its snapshots hold no secret. Each host
/// keeps a file that only the service can read, and fetches a missing one from another host.
final class Destinations {
    /// A destination is stored before its schedule, and is not obsolete in between.
    private static final Duration UNUSED_MIN = Duration.ofMinutes(10);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final SnapshotHost host;
    private final Path directory;

    private final Map<String, Destination> known = new ConcurrentHashMap<>();

    /// When each file that no schedule names is deleted, by its ID.
    private final Map<String, Deadline> unusedUntil = new ConcurrentHashMap<>();

    /// @param directory is created when it is needed
    Destinations(SnapshotHost host, Path directory) {
        this.host = host;
        this.directory = directory;
    }

    Destination of(Schedule schedule) throws IOException, InterruptedException {
        return get(schedule.settings().getOrDefault(BackupJob.DESTINATION, ""));
    }

    /// Returns a destination, from another host if necessary.
    Destination get(String id) throws IOException, InterruptedException {
        Optional<Destination> local = find(id);
        if (local.isPresent()) {
            return local.get();
        }
        for (String other : new TreeSet<>(host.store().view().online().keySet())) {
            Destination fetched;
            try {
                fetched = host.call(other, BackupCalls.FETCH, new BackupCalls.Fetch(id));
            } catch (IOException e) {
                LOG.debug("{} did not return a backup's destination: {}", other, e.getMessage());
                continue;
            }
            put(id, fetched);
            return fetched;
        }
        throw new IOException(
                "no online host has the repository's key and credentials, and a connection to etcd; set the schedule again");
    }

    /// Returns this host's copy; empty if it has none, or cannot read it.
    Optional<Destination> find(String id) throws InterruptedException {
        Names.checkLabel("destination ID", id);
        try {
            if (!known.containsKey(id)) {
                String text = onPool(() -> Files.readString(directory.resolve(id)));
                known.put(id, RecordJson.parse(text, Destination.class));
            }
        } catch (IOException _) {
            // The parser's message could quote a secret.
        }
        return Optional.ofNullable(known.get(id));
    }

    /// Keeps a destination. A host whose pool has failed still runs backups, and keeps it in memory.
    void put(String id, Destination destination) throws InterruptedException {
        Names.checkLabel("destination ID", id);
        known.put(id, destination);
        try {
            boolean _ = onPool(() -> {
                if (!Files.isDirectory(directory)) {
                    Files.createDirectory(
                            directory,
                            PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
                    DirectorySync.parentOf(directory);
                }
                AtomicFile.replace(
                        directory.resolve(id),
                        Files.createTempFile(directory, id, "~"),
                        it -> Files.writeString(it, RecordJson.text(destination)));
                return true;
            });
        } catch (IOException e) {
            LOG.warn("the destination of a backup schedule is kept only in memory: {}", e.getMessage());
        }
    }

    /// Deletes the files of all other destinations.
    void retain(Set<String> ids) throws IOException, InterruptedException {
        boolean _ = onPool(() -> {
            unusedUntil.keySet().removeAll(ids);
            try (Stream<Path> files = Files.list(directory)) {
                for (Path file : files.toList()) {
                    String id = file.getFileName().toString();
                    if (!ids.contains(id)
                            && unusedUntil
                                    .computeIfAbsent(id, _ -> Deadline.after(UNUSED_MIN))
                                    .hasPassed()) {
                        Files.delete(file);
                        known.remove(id);
                        unusedUntil.remove(id);
                    }
                }
            } catch (NoSuchFileException _) {
                // There has never been a schedule.
            }
            return true;
        });
    }

    private <T> T onPool(Task.Work<T> call) throws IOException, InterruptedException {
        try {
            return Task.onDisk(call).await();
        } catch (IOException e) {
            throw new IOException(directory + ": " + FileErrors.reason(e), e);
        }
    }
}
