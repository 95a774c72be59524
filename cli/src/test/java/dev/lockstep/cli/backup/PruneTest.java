package dev.lockstep.cli.backup;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.RepositoryFiles;
import dev.lockstep.backup.Retention;
import dev.lockstep.backup.RetentionPolicy;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.SoakOnly;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// What `prune` and `run` may delete.
@Slow
class PruneTest {
    private static final int CLUSTER = 64 << 10;

    @TempDir
    Path tempDir;

    /// Takes a backup for each character: `f` starts a chain with 1 MiB of data, and `i` adds one cluster.
    private Backups take(Path directory, String kinds) throws Exception {
        Backups backups = new Backups(directory);
        if (!Files.exists(tempDir.resolve("a.raw"))) {
            Files.write(tempDir.resolve("a.raw"), new byte[16 * CLUSTER]);
        }
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            for (int index = 0; index < kinds.length(); index++) {
                backups.full = kinds.charAt(index) == 'f';
                Backups.write(disks.uri("a"), 0, backups.full ? 16 * CLUSTER : CLUSTER, index + 1);
                backups.run(disks.address, disks.uri("a"));
            }
        }
        return backups;
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_damaged_backup_does_not_displace_an_intact_one(boolean missing) throws Exception {
        Backups backups = take(tempDir.resolve("repo"), "fifi");
        Path image = backups.directory.resolve("000003-a.qcow2");
        byte[] intact = Files.readAllBytes(image);
        Files.delete(image);
        if (!missing) {
            byte[] damaged = intact.clone();
            damaged[damaged.length - 1] ^= 1;
            Files.write(image, damaged);
        }
        backups.assertFails("is damaged (000003-a.qcow2", "prune", "--keep-last=1", "--dry-run");
        assertEquals(List.of(1, 2, 3, 4), backups.ids());
        backups.assertFails("is damaged (000003-a.qcow2", "prune", "--keep-last=1");
        assertEquals(List.of(2, 3, 4), backups.ids());
        Files.write(image, intact);
        backups.assertRestorable();
    }

    @Test
    void a_pinned_backup_is_kept_until_it_is_unpinned() throws Exception {
        Backups backups = take(tempDir.resolve("repo"), "fiii");
        backups.assertFails("there is no backup for '9'", "pin", "9");
        backups.assertSucceeds("pin", "2");
        backups.assertSucceeds("prune", "--keep-last=1");
        assertEquals(List.of(2, 4), backups.assertRestorable());
        backups.assertSucceeds("unpin", "2");
        backups.assertSucceeds("prune", "--keep-last=1", "--dry-run");
        assertEquals(List.of(2, 4), backups.ids());
        backups.assertFails("would remove every backup", "prune", "--keep-last=1", "--forget-disk=a");
        backups.assertSucceeds("prune", "--keep-last=1");
        assertEquals(List.of(4), backups.assertRestorable());
    }

    @Test
    void foreign_files_and_the_images_of_a_newer_manifest_are_left_intact() throws Exception {
        Path directory = tempDir.resolve("repo");
        Backups backups = take(directory, "ff");
        byte[] older = Files.readAllBytes(directory.resolve(Manifest.FILE));
        Map<String, byte[]> third = take(directory, "i").expected.get(3);
        byte[] newer = Files.readAllBytes(directory.resolve(Manifest.FILE));
        List<String> foreign = List.of("20260301-copy.qcow2", "000004-a.qcow2.new", "000001-a.qcow2.0123456789abcdef");
        for (String name : foreign) {
            Files.writeString(directory.resolve(name), name);
        }
        Files.write(directory.resolve(Manifest.FILE), older);

        backups.expected.putAll(take(directory, "i").expected);
        backups.assertSucceeds("prune", "--keep-last=1");
        assertEquals(List.of(2, 5), backups.assertRestorable());
        for (String name : foreign) {
            assertEquals(name, Files.readString(directory.resolve(name)));
        }
        Files.write(directory.resolve(Manifest.FILE), newer);
        backups.assertSucceeds("restore", "--at=3", tempDir + "/third");
        assertArrayEquals(Objects.requireNonNull(third).get("a"), Files.readAllBytes(tempDir.resolve("third")));
    }

    @Test
    @NeedsRoot
    void on_a_full_file_system_prune_frees_whole_chains_and_keeps_what_it_cannot_merge() throws Exception {
        Path mount = Files.createDirectory(tempDir.resolve("mount"));
        Host.run("mount", "-t", "tmpfs", "-o", "size=8M", "none", mount.toString());
        try {
            Backups backups = take(mount, "ffiii");
            Path filler = mount.resolve("filler");
            assertThrows(IOException.class, () -> Files.write(filler, new byte[8 << 20]));
            backups.assertSucceeds("prune", "--keep-last=4");
            assertEquals(List.of(2, 3, 4, 5), backups.assertRestorable());

            // Enough space for merging two increments, but not for a copy of the full image.
            Files.write(
                    mount.resolve("more"),
                    new byte[(int) Files.getFileStore(mount).getUsableSpace() - 10 * CLUSTER]);
            backups.assertSucceeds("pin", "3");
            backups.assertFails("cannot merge into 000003-a.qcow2", "prune", "--keep-last=1");
            assertEquals(List.of(2, 3, 5), backups.assertRestorable());
            assertEquals(3, backups.imageFiles().size());
            Files.delete(filler);
            backups.assertSucceeds("prune", "--keep-last=1");
            assertEquals(List.of(3, 5), backups.assertRestorable());
        } finally {
            Host.run("umount", "--lazy", mount.toString());
        }
    }

    /// A full XFS cannot create an empty file either.
    @Test
    @NeedsRoot
    void without_a_free_inode_prune_names_the_remedy_and_keeps_every_backup() throws Exception {
        Path mount = Files.createDirectory(tempDir.resolve("mount"));
        Host.run("mount", "-t", "tmpfs", "-o", "size=8M,nr_inodes=64", "none", mount.toString());
        try {
            Backups backups = take(mount, "ff");
            Path fillers = Files.createDirectory(mount.resolve("fillers"));
            assertThrows(IOException.class, () -> {
                for (int i = 0; i < 64; i++) {
                    Files.createFile(fillers.resolve("f" + i));
                }
            });
            backups.assertFails("Free some space outside the repository", "prune", "--keep-last=1");
            Host.run("rm", "-r", fillers.toString());
            assertEquals(List.of(1, 2), backups.assertRestorable());
            backups.assertSucceeds("prune", "--keep-last=1");
            assertEquals(List.of(2), backups.assertRestorable());
        } finally {
            Host.run("umount", "--lazy", mount.toString());
        }
    }

    @Test
    @SoakOnly
    @Timeout(value = 30, unit = TimeUnit.MINUTES)
    void four_hundred_daily_backups_are_thinned_to_days_weeks_and_months() throws Exception {
        Files.write(tempDir.resolve("a.raw"), new byte[4 * CLUSTER]);
        Backups backups = new Backups(tempDir.resolve("repo"));
        RepositoryFiles files = new RepositoryFiles() {
            @Override
            public void syncDirectory(Path file) {}
        };
        Random random = new Random(Seeds.get());
        List<Integer> full = new ArrayList<>();
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw");
                Server server = Backups.connect(disks.address)) {
            for (int day = 1; day <= 400; day++) {
                backups.clock = InstantSource.fixed(
                        Instant.parse("2025-12-31T03:00:00Z").plus(Duration.ofDays(day)));
                Backups.write(disks.uri("a"), random.nextInt(3 * CLUSTER), CLUSTER, random.nextInt(4));
                if (backups.run(server, files, 0, disks.uri("a")).equals("full")) {
                    full.add(day);
                }
                // The first chain grows to its limit before the first prune.
                if (day >= 110 && day % 10 == 0) {
                    backups.prune(
                            files,
                            new RetentionPolicy(new Retention(0, 0, 7, 4, 12), ZoneId.of("Europe/Berlin"), List.of()));
                }
            }
            assertEquals(
                    3,
                    server.query("query-named-block-nodes")
                            .findPath("dirty-bitmaps")
                            .size());
        }
        assertEquals(List.of(1, 1 + Repository.CHAIN_MAX), full);
        // Day 400 is Thursday, 4 February 2027.
        List<Integer> monthEnds = List.of(90, 120, 151, 181, 212, 243, 273, 304, 334, 365);
        assertEquals(
                Stream.of(
                                monthEnds.stream(),
                                Stream.of(382, 389),
                                IntStream.rangeClosed(394, 400).boxed())
                        .flatMap(days -> days)
                        .toList(),
                backups.assertRestorable());
        backups.assertSucceeds("prune", "--keep-last=19", "--compact");
        assertEquals(19, backups.imageFiles().size());
    }
}
