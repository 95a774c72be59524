package dev.lockstep.cli.backup;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.LostRanges;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.RepositoryFiles;
import dev.lockstep.backup.SnapshotBackup;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.LongPredicate;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The commands on backups as a cluster writes them: in several repositories, and possibly with lost blocks.
class SiteLocationTest {
    private static final int BLOCK = 4096;
    private static final int SIZE = 64 * BLOCK;

    @TempDir
    Path tempDir;

    private int seconds;

    private Backups at(String path) {
        return new Backups(tempDir.resolve("site").resolve(path));
    }

    private static byte[] filled(int value) {
        byte[] bytes = new byte[SIZE];
        Arrays.fill(bytes, (byte) value);
        return bytes;
    }

    /// Backs up a disk that is filled with a value. If the last backup had that value, the increment has no changes.
    private Manifest.Disk take(Backups backups, String name, int value, LongPredicate lostBlock) throws Exception {
        try (MemoryDevice memory = new MemoryDevice(SIZE);
                Repository repository = backups.open(Repository.Access.CREATE, new RepositoryFiles())) {
            memory.write(0, ByteBuffer.wrap(filled(value)), WriteFlag.NONE);
            BlockDevice source = new FilterDevice(memory) {
                @Override
                public void read(long offset, ByteBuffer target) throws BlockException {
                    long end = offset + target.remaining();
                    super.read(offset, target);
                    if (LongStream.range(offset / BLOCK, end / BLOCK).anyMatch(lostBlock)) {
                        throw new BlockException(BlockException.Kind.IO, "injected");
                    }
                }
            };
            SnapshotBackup.Disk disk = new SnapshotBackup.Disk(name, name, name, source, "s" + value, _ -> List.of());
            return new SnapshotBackup("s" + value, Instant.ofEpochSecond(++seconds), List.of(disk), Map.of(), false)
                    .writeTo(repository, backups.reported::add)
                    .disks()
                    .getFirst();
        }
    }

    @Test
    void every_command_covers_the_repositories_below_a_location() throws Exception {
        Backups site = at("");
        site.assertSucceeds("init");
        // The example timer runs these on the secondary of a pair, whose repository stays empty.
        site.assertSucceeds("prune", "--keep-daily=7");
        site.assertSucceeds("verify");
        Location.parse(site.directory.toString(), null).markScheduled();
        site.assertFails("it has no backups", "verify");
        for (int value = 1; value <= 3; value++) {
            take(at("volumes/a"), "a", value, _ -> false);
            take(at("volumes/b"), "b", value, _ -> false);
        }
        take(at("guests/vm"), "a", 4, _ -> false);
        Files.createDirectory(at("volumes/empty").directory);
        site.assertSucceeds("verify");
        site.assertSucceeds("list", "--json");

        Path out = tempDir.resolve("out");
        site.assertFails("pass --disk", "restore", out.toString());
        site.assertSucceeds("restore", "--disk=a", out.toString());
        assertArrayEquals(filled(4), Files.readAllBytes(out));
        site.assertFails(
                "inside the repository",
                "restore",
                "--disk=a",
                "--force",
                at("volumes/b/000003-b.qcow2").directory.toString());
        site.assertFails("several repositories", "pin", "--disk=a", "1");
        site.assertFails("there is no backup", "pin", "--disk=c", "1");
        site.assertSucceeds("pin", "--disk=b", "1");

        Files.delete(at("guests/vm").directory.resolve(Manifest.FILE));
        site.assertFails("vm is not a backup repository", "prune", "--keep-last=1");
        assertEquals(List.of(3), at("volumes/a").ids());
        assertEquals(List.of(1, 3), at("volumes/b").ids());
        Files.delete(at("volumes/b").directory.resolve("000001-b.qcow2"));
        site.assertFails("volumes/b has damaged backups", "verify");
    }

    /// Backs up a volume named `a`, which is filled with the backup's number.
    private void takeAs(String path, String source, @Nullable EncryptionKey key) throws Exception {
        try (MemoryDevice memory = new MemoryDevice(SIZE);
                Repository repository =
                        new Repository(at(path).directory, Repository.Access.CREATE, new RepositoryFiles(), key)) {
            memory.write(0, ByteBuffer.wrap(filled(++seconds)), WriteFlag.NONE);
            SnapshotBackup.Disk disk =
                    new SnapshotBackup.Disk("a", source.replaceFirst("@.*", ""), source, memory, null, null);
            var _ = new SnapshotBackup("s" + seconds, Instant.ofEpochSecond(seconds), List.of(disk), Map.of(), false)
                    .writeTo(repository, _ -> {});
        }
    }

    private void assertRestores(int number, String option) throws IOException {
        Path out = tempDir.resolve("out");
        at("").assertSucceeds("restore", "--force", "--disk=a", option, out.toString());
        assertArrayEquals(filled(number), Files.readAllBytes(out));
    }

    @Test
    void commands_use_the_backups_of_one_cluster() throws Exception {
        for (String source : List.of("one", "one@east", "two@west", "two@west")) {
            takeAs("volumes/a", source, null);
        }
        Backups site = at("");
        site.assertFails("one of east, west", "restore", tempDir.resolve("out").toString());
        site.assertFails("one of east, west", "pin", "1970-01-01T00:00:02Z");
        assertRestores(2, "--from-cluster=east");
        assertRestores(3, "--at=3");

        site.assertFails("one of east, west", "prune", "--keep-last=1");
        site.assertFails("north has written none", "prune", "--keep-last=1", "--from-cluster=north");
        Files.delete(at("volumes/a/000004-a.qcow2").directory);
        site.assertSucceeds("prune", "--keep-last=1", "--from-cluster=east");
        assertEquals(List.of(2, 3, 4), at("volumes/a").ids());
    }

    @Test
    void a_volume_is_followed_into_its_guest_from_a_backup_that_names_no_cluster() throws Exception {
        takeAs("volumes/a", "one", null);
        takeAs("guests/vm", "one@east", null);
        assertRestores(2, "--at=2000-01-01");
    }

    @Test
    void the_key_of_a_second_cluster_does_not_lock_the_first_out() throws Exception {
        takeAs("", "one@east", null);
        takeAs(
                "",
                "two@west",
                new EncryptionKey(Files.writeString(tempDir.resolve("key"), "0123456789abcdef".repeat(4))));
        takeAs("", "one@east", null);
        assertRestores(3, "--from-cluster=east");
        assertThrows(IOException.class, () -> takeAs("", "two@west", null));
        assertThrows(IOException.class, () -> takeAs("", "three@north", null));
    }

    @Test
    void lost_blocks_are_reported_and_their_last_backups_are_kept() throws Exception {
        Backups backups = at("");
        take(backups, "a", 1, _ -> false);
        take(backups, "a", 2, _ -> false);
        take(backups, "a", 3, block -> block == 0);
        LongPredicate lost = block -> block == 0 || block / 16 == 2;
        take(backups, "a", 4, lost);
        Manifest.Disk disk = take(backups, "a", 4, lost);
        assertEquals(List.of(new Manifest.Range(0, BLOCK), new Manifest.Range(32 * BLOCK, 16 * BLOCK)), disk.lost());
        backups.assertReported("backup 5 lacks 68 KiB");
        assertTrue(BackupList.table(backups.manifest()).contains("(incomplete, 68 KiB lost)"));
        backups.assertFails("has incomplete backups", "verify");
        backups.assertSucceeds("prune", "--keep-last=1");
        assertEquals(List.of(2, 3, 5), backups.ids());
        assertEquals(4, backups.manifest().version());

        Path out = tempDir.resolve("out");
        backups.assertFails("are in backup 3 and backup 2", "restore", out.toString());
        byte[] rest = filled(4);
        disk.lost().forEach(range -> Arrays.fill(rest, (int) range.offset(), (int) range.end(), (byte) 0));
        assertArrayEquals(rest, Files.readAllBytes(out));
        try (Repository repository = backups.open(Repository.Access.READ, new RepositoryFiles());
                Closer images = new Closer()) {
            Gate served = LostRanges.unreadable(repository.openDisk(disk, images), disk);
            served.read(BLOCK, ByteBuffer.allocate(31 * BLOCK));
            assertThrows(BlockException.class, () -> served.read(BLOCK - 1, ByteBuffer.allocate(2)));
            assertEquals(
                    Extent.Kind.DATA,
                    served.extents(32 * BLOCK, BLOCK).getFirst().kind());
        }

        // A repair is not among the changes.
        take(backups, "a", 4, _ -> false);
        backups.assertSucceeds("prune", "--keep-last=1");
        backups.assertSucceeds("restore", "--force", out.toString());
        assertArrayEquals(filled(4), Files.readAllBytes(out));
        assertEquals(List.of(6), backups.ids());
        assertEquals(3, backups.manifest().version());
        assertFalse(Files.readString(backups.directory.resolve(Manifest.FILE)).contains("lost"));
    }

    @Test
    void an_outage_is_not_recorded_as_a_loss() throws Exception {
        Backups backups = at("");
        assertThrows(IOException.class, () -> take(backups, "a", 1, _ -> true));
        AtomicInteger failures = new AtomicInteger();
        take(at("count"), "a", 1, block -> block == 5 && failures.incrementAndGet() > 0);
        // The block fails on every read but the last.
        assertThrows(
                IOException.class, () -> take(backups, "a", 1, block -> block == 5 && failures.decrementAndGet() > 0));
        assertEquals(List.of(), backups.ids());
        failures.set(3);
        assertEquals(
                List.of(),
                take(backups, "a", 1, block -> block == 5 && failures.decrementAndGet() > 0)
                        .lost());
    }
}
