package dev.lockstep.backup;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/// A repository under test, with the contents that each backup must restore.
abstract class RepositoryFixture {
    static final int CLUSTER = 64 << 10;
    static final int MIB = 1 << 20;

    @TempDir
    Path tempDir;

    final Random random = new Random(Seeds.get());
    final List<String> reported = new CopyOnWriteArrayList<>();

    /// The contents of the disk `a`, by backup ID.
    final Map<Integer, byte[]> expected = new HashMap<>();

    @Nullable
    EncryptionKey key;

    boolean compress;

    /// Returns the same location throughout a test.
    abstract Location location() throws IOException;

    /// Asserts that the storage has nothing but the manifest and the listed images.
    void assertClean() throws IOException {
        Manifest manifest = Repository.readManifest(location());
        List<String> names = new ArrayList<>(location().storage().names());
        names.removeAll(List.of("lock", Manifest.FILE));
        assertEquals(List.copyOf(manifest.images().keySet()), names);
        assertEquals(List.of(), manifest.garbage());
    }

    /// Returns clusters that are random, compressible and zero.
    byte[] contents(int bytes) {
        byte[] disk = new byte[bytes];
        random.nextBytes(disk);
        for (int at = 0; at + CLUSTER <= bytes; at += CLUSTER) {
            int kind = random.nextInt(8);
            Arrays.fill(disk, at + (kind == 0 ? 0 : kind < 3 ? random.nextInt(CLUSTER) : CLUSTER), at + CLUSTER, (byte)
                    kind);
        }
        return disk;
    }

    static MemoryDevice device(byte[] contents) throws IOException {
        MemoryDevice device = new MemoryDevice(contents.length);
        new Gate(device).write(0, ByteBuffer.wrap(contents), WriteFlag.NONE);
        return device;
    }

    Repository open(Repository.Access access) throws IOException {
        return Repository.open(location(), access, key);
    }

    /// Backs up the disk `a` and an attachment, and returns the backup's ID.
    ///
    /// @param base the snapshot that `changed` refers to, or null
    int backUp(String snapshot, byte[] contents, @Nullable String base, Extent... changed)
            throws IOException, InterruptedException {
        try (Repository repository = open(Repository.Access.CREATE);
                MemoryDevice disk = device(contents)) {
            int id = request(snapshot, disk, base, changed)
                    .writeTo(repository, reported::add)
                    .id();
            expected.put(id, contents.clone());
            return id;
        }
    }

    SnapshotBackup request(String snapshot, BlockDevice disk, @Nullable String base, Extent... changed) {
        SnapshotBackup.Changes changes = offset -> Stream.of(changed)
                .filter(range -> range.offset() >= offset)
                .limit(1)
                .toList();
        return new SnapshotBackup(
                snapshot,
                Instant.now(),
                List.of(new SnapshotBackup.Disk("a", "a", "a", disk, base, changes)),
                Map.of("guest.xml", ("definition " + snapshot).getBytes(StandardCharsets.UTF_8)),
                compress);
    }

    static Extent change(byte[] contents, int offset, int length, int value) {
        Arrays.fill(contents, offset, offset + length, (byte) value);
        return Extent.of(offset, length, Extent.Kind.DATA);
    }

    /// Restores every listed backup, and returns their IDs.
    List<Integer> assertRestorable(Location location) throws IOException, InterruptedException {
        try (Repository repository = Repository.open(location, Repository.Access.READ, key)) {
            return assertRestorable(repository);
        }
    }

    List<Integer> assertRestorable(Repository repository) throws IOException, InterruptedException {
        for (Manifest.Backup backup : repository.manifest().backups()) {
            Manifest.Disk disk = backup.disks().getFirst();
            try (MemoryDevice target = new MemoryDevice(disk.sizeBytes())) {
                Restorer.restore(repository, disk, target, false, _ -> {});
                ByteBuffer restored = ByteBuffer.allocate((int) disk.sizeBytes());
                target.read(0, restored);
                assertArrayEquals(expected.get(backup.id()), restored.array(), disk.file());
            }
            assertArrayEquals(
                    ("definition " + backup.sourceId()).getBytes(StandardCharsets.UTF_8),
                    repository.attachments(backup).get("guest.xml"));
        }
        return repository.manifest().backups().stream().map(Manifest.Backup::id).toList();
    }

    void prune(int last) throws IOException, InterruptedException {
        try (Repository repository = open(Repository.Access.PRUNE)) {
            new Pruner(repository, _ -> true, reported::add)
                    .prune(new RetentionPolicy(new Retention(last, 0, 0, 0, 0), ZoneOffset.UTC, List.of()));
        }
    }

    static void assertError(String message, Executable action) {
        String error = assertThrows(IOException.class, action).toString();
        assertTrue(error.contains(message), error);
    }
}
