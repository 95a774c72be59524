package dev.lockstep.cluster.backup;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.host.Drive;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.runtime.Deadline;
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
/// keeps a file on each drive that only the service can read, and fetches a missing one from another host.
final class Destinations {
    /// A destination is stored before its schedule, and is not obsolete in between.
    private static final Duration UNUSED_MIN = Duration.ofMinutes(10);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final SnapshotHost host;

    private final Map<String, Destination> known = new ConcurrentHashMap<>();

    /// When each file that no schedule names is deleted, by its ID.
    private final Map<String, Deadline> unusedUntil = new ConcurrentHashMap<>();

    Destinations(SnapshotHost host) {
        this.host = host;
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
        if (!known.containsKey(id)) {
            onDrives(directory -> {
                if (Files.exists(directory.resolve(id))) {
                    // The parser's message could quote a secret.
                    RecordJson.tryParse(Files.readString(directory.resolve(id)), Destination.class)
                            .ifPresent(it -> known.put(id, it));
                }
            });
        }
        return Optional.ofNullable(known.get(id));
    }

    /// Keeps a destination. A host whose pool has failed still runs backups, and keeps it in memory.
    void put(String id, Destination destination) throws InterruptedException {
        Names.checkLabel("destination ID", id);
        known.put(id, destination);
        onDrives(directory -> write(directory, id, destination));
    }

    private static void write(Path directory, String id, Destination destination) throws IOException {
        if (!Files.isDirectory(directory)) {
            Files.createDirectory(
                    directory, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
            DirectorySync.parentOf(directory);
        }
        AtomicFile.replace(
                directory.resolve(id),
                Files.createTempFile(directory, id, "~"),
                it -> Files.writeString(it, RecordJson.text(destination)));
    }

    /// Copies these destinations to the drives that lack them, and deletes all others.
    void retain(Set<String> ids) throws InterruptedException {
        unusedUntil.keySet().removeAll(ids);
        Set<String> deleted = ConcurrentHashMap.newKeySet();
        onDrives(directory -> {
            for (String id : ids) {
                Destination destination = known.get(id);
                if (destination != null && !Files.exists(directory.resolve(id))) {
                    write(directory, id, destination);
                }
            }
            try (Stream<Path> files = Files.list(directory)) {
                for (Path file : files.toList()) {
                    String id = file.getFileName().toString();
                    if (!ids.contains(id)
                            && unusedUntil
                                    .computeIfAbsent(id, _ -> Deadline.after(UNUSED_MIN))
                                    .hasPassed()) {
                        Files.delete(file);
                        deleted.add(id);
                    }
                }
            } catch (NoSuchFileException _) {
                // There has never been a schedule.
            }
        });
        known.keySet().removeAll(deleted);
        unusedUntil.keySet().removeAll(deleted);
    }

    private void onDrives(IoConsumer<Path, IOException> action) throws InterruptedException {
        for (Drive drive : host.local().pool().bestDrives()) {
            Path directory = drive.path().resolve(Pool.DESTINATIONS);
            try {
                drive.run(() -> action.run(directory));
            } catch (IOException e) {
                if (drive.isUsable()) {
                    LOG.warn("cannot keep the destinations of backups in {}: {}", directory, FileErrors.reason(e));
                }
            }
        }
    }
}
