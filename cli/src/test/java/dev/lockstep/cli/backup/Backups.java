package dev.lockstep.cli.backup;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Pruner;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.RepositoryFiles;
import dev.lockstep.backup.Restorer;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine;

/// A repository under test, with the disk contents that each backup must restore.
final class Backups {
    final Path directory;

    /// By backup ID and disk name.
    final Map<Integer, Map<String, byte[]>> expected = new HashMap<>();

    /// What the last run reported.
    final List<String> reported = new CopyOnWriteArrayList<>();

    /// The settings of later runs.
    boolean compress;
    boolean compacts;

    boolean full;
    boolean sameDisk;
    boolean assumeUnchanged;

    @Nullable
    EncryptionKey key;

    InstantSource clock = InstantSource.system();

    Backups(Path directory) {
        this.directory = directory;
    }

    static Server connect(Address monitor) throws IOException, InterruptedException {
        return new QmpConnection(
                monitor, (address, listener) -> QmpClient.connect(address, Duration.ofMinutes(1), listener));
    }

    Repository open(Repository.Access access, RepositoryFiles files) throws IOException {
        return new Repository(directory, access, files, key);
    }

    Manifest manifest() throws IOException {
        return Repository.readManifest(Location.parse(directory.toString(), null));
    }

    /// Runs a subcommand on this repository, and returns its error message or an empty string.
    String command(String subcommand, String... more) {
        CommandLine line = new CommandLine(new BackupCommand());
        Converters.register(line);
        StringBuilder error = new StringBuilder();
        line.setExecutionExceptionHandler((e, _, _) -> {
            error.append(e);
            return 1;
        });
        int status = line.execute(Stream.concat(Stream.of(subcommand, "--repo=" + directory), Stream.of(more))
                .toArray(String[]::new));
        assertEquals(error.isEmpty() ? 0 : 1, status);
        return error.toString();
    }

    void assertSucceeds(String subcommand, String... more) {
        assertEquals("", command(subcommand, more));
    }

    void assertFails(String message, String subcommand, String... more) {
        String error = command(subcommand, more);
        assertTrue(error.contains(message), error);
    }

    List<Integer> ids() throws IOException {
        return manifest().backups().stream().map(Manifest.Backup::id).toList();
    }

    /// Backs up idle disks, and returns `full` or `incremental` for the first of them.
    String run(Address monitor, NbdUri... disks) throws Exception {
        try (Server server = connect(monitor)) {
            return run(server, new RepositoryFiles(), 0, disks);
        }
    }

    String run(Server server, RepositoryFiles files, long speed, NbdUri... disks)
            throws IOException, InterruptedException {
        reported.clear();
        try (Repository repository = open(Repository.Access.CREATE, files)) {
            Map<String, byte[]> contents = new HashMap<>();
            for (NbdUri disk : disks) {
                contents.put(disk.export(), read(disk));
            }
            expected.put(repository.nextId(), contents);
            BackupRun.Request request = new BackupRun.Request(
                    List.of(),
                    full,
                    sameDisk,
                    assumeUnchanged,
                    compress,
                    false,
                    new DataListener(DataListener.LOOPBACK, null, DataListener.Tls.OFF),
                    speed,
                    null,
                    clock);
            Manifest.Backup backup = new BackupRun(repository, server, request, reported::add).run();
            return BackupList.type(
                    repository.manifest().image(backup.disks().getFirst().file()));
        }
    }

    void prune(RepositoryFiles files, Integer... kept) throws IOException, InterruptedException {
        prune(
                files,
                (manifest, _) -> manifest.backups().stream()
                        .filter(backup -> List.of(kept).contains(backup.id()))
                        .toList());
    }

    void prune(RepositoryFiles files, Pruner.Policy policy) throws IOException, InterruptedException {
        try (Repository repository = open(Repository.Access.PRUNE, files)) {
            Pruner pruner = new Pruner(repository, _ -> true, reported::add);
            if (compacts) {
                pruner.enableCompaction();
            }
            pruner.prune(policy);
        }
    }

    /// Restores every listed backup, checksums included, and returns their IDs.
    List<Integer> assertRestorable() throws IOException, InterruptedException {
        try (Repository repository = open(Repository.Access.READ, new RepositoryFiles())) {
            for (Manifest.Backup backup : repository.manifest().backups()) {
                Map<String, byte[]> contents = Objects.requireNonNull(expected.get(backup.id()));
                assertEquals(contents.size(), backup.disks().size());
                for (Manifest.Disk disk : backup.disks()) {
                    Path target = directory.resolveSibling("restored");
                    Restorer.restore(repository, disk, target, Restorer.Format.RAW, true);
                    assertArrayEquals(contents.get(disk.name()), Files.readAllBytes(target), disk.file());
                }
            }
            return ids();
        }
    }

    List<String> imageFiles() throws IOException {
        try (Stream<Path> files = Files.list(directory)) {
            return files.map(file -> file.getFileName().toString())
                    .filter(name -> name.contains(".qcow2"))
                    .sorted()
                    .toList();
        }
    }

    /// Returns how much of the disk an image has itself, rather than from its backing files.
    long ownBytes(int id, String disk) throws IOException {
        try (Repository repository = open(Repository.Access.READ, new RepositoryFiles());
                Closer images = new Closer()) {
            Gate gate = repository.openChain(Manifest.fileName(id, disk), images);
            long bytes = 0;
            for (long at = 0; at < gate.size(); ) {
                Extent extent = gate.extents(at, gate.size() - at).getFirst();
                bytes += extent.depth() == 1 ? extent.length() : 0;
                at = extent.end();
            }
            return bytes;
        }
    }

    void assertReported(String text) {
        assertTrue(reported.stream().anyMatch(line -> line.contains(text)), reported::toString);
    }

    static byte[] read(NbdUri uri) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(uri))) {
            ByteBuffer bytes = ByteBuffer.allocate((int) disk.size());
            new Gate(disk).read(0, bytes);
            return bytes.array();
        }
    }

    /// Fills a range with a value; for 0 it sends a zero request that may deallocate.
    static void write(NbdUri uri, long offset, int length, int value) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(uri))) {
            byte[] bytes = new byte[length];
            Arrays.fill(bytes, (byte) value);
            if (value == 0) {
                disk.zero(offset, length, WriteFlag.UNMAP);
            } else {
                disk.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
            }
        }
    }
}
