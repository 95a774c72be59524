package dev.lockstep.backup;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Closer;
import dev.lockstep.block.Digests;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.encryption.EncryptionKey;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/// Repositories in a directory, and what does not depend on the storage.
class DirectoryRepositoryTest extends RepositoryContract {
    @Override
    Location location() throws IOException {
        return Location.parse(download().toString(), null);
    }

    @Override
    void expireLease() throws IOException {
        try (Stream<Path> files = Files.list(download())) {
            for (Path ticket :
                    files.filter(file -> file.toString().endsWith(".writer")).toList()) {
                Files.setLastModifiedTime(ticket, FileTime.fromMillis(0));
            }
        }
    }

    @Override
    int multipartBytes() {
        return 6 * MIB;
    }

    @Override
    Path download() {
        return tempDir.resolve("repo");
    }

    @Test
    void a_writer_that_stalls_just_before_its_rename_is_fenced() throws Exception {
        byte[] disk = contents(MIB);
        backUp("s1", disk, null);
        RepositoryFiles stalling = new RepositoryFiles() {
            @Override
            public void rename(Path from, Path to) throws IOException {
                assertThrows(RepositoryBusyException.class, () -> open(Repository.Access.WRITE));
                expireLease();
                assertDoesNotThrow(() -> backUp("s2", disk, "s1"));
                super.rename(from, to);
            }
        };
        try (Repository loser = new Repository(download(), Repository.Access.PRUNE, stalling, null)) {
            assertThrows(RepositoryBusyException.class, () -> loser.retain(List.of()));
        }
        assertEquals(List.of(1, 2), assertRestorable(location()));
        assertClean();
    }

    @Test
    void a_reader_that_starts_at_any_step_of_a_prune_keeps_its_backups() throws Exception {
        byte[] disk = contents(2 * CLUSTER);
        backUp("s0", disk, null);
        for (int step = 1; step <= 6; step++) {
            backUp("full", disk, null);
            backUp("top", disk, "full", change(disk, 0, 1, step));
            List<Repository> readers = new ArrayList<>();
            int start = step;
            RepositoryFiles observed = new RepositoryFiles() {
                private int renames;

                @Override
                public void rename(Path from, Path to) throws IOException {
                    if (++renames == start) {
                        readers.add(open(Repository.Access.READ));
                    }
                    super.rename(from, to);
                }
            };
            try (Repository pruned = new Repository(download(), Repository.Access.PRUNE, observed, null)) {
                new Pruner(pruned, _ -> true, reported::add)
                        .prune(new RetentionPolicy(new Retention(1, 0, 0, 0, 0), ZoneOffset.UTC, List.of()));
            }
            try (Repository reader = readers.getFirst()) {
                assertRestorable(location());
                backUp("next", disk, "top");
                prune(1);
                assertRestorable(reader);
            }
            prune(1);
            assertEquals(1, assertRestorable(location()).size());
            assertClean();
        }
    }

    @Test
    void a_cluster_keeps_its_first_data_and_may_arrive_in_pieces() throws Exception {
        byte[] disk = contents(3 * CLUSTER + 5);
        try (Repository repository = open(Repository.Access.CREATE);
                Closer resources = new Closer()) {
            ImageWriter image =
                    resources.add(repository.create(new NewImage("000001-a.qcow2", disk.length, null, false, false)));
            for (int end = disk.length; end > 0; end -= 40_000) {
                int start = Math.max(0, end - 40_000);
                image.write(start, ByteBuffer.wrap(disk, start, end - start), WriteFlag.NONE);
            }
            image.zero(7, disk.length - 7, WriteFlag.NONE);
            image.write(0, ByteBuffer.wrap(contents(disk.length)), WriteFlag.NONE);
            Manifest.Disk entry =
                    new Manifest.Disk("a", disk.length, "000001-a.qcow2", List.of(), "a", "a", List.of(), false);
            repository.commit(
                    List.of(new Manifest.Backup(1, "2026-01-01T00:00:00Z", false, List.of(entry), null, null)),
                    Map.of(entry.file(), image.finish()));
            ByteBuffer read = ByteBuffer.allocate(disk.length);
            repository.openDisk(entry, resources).read(0, read);
            assertArrayEquals(disk, read.array());

            ImageWriter torn =
                    resources.add(repository.create(new NewImage("000002-a.qcow2", MIB, null, false, false)));
            torn.zero(0, 512, WriteFlag.NONE);
            assertThrows(IOException.class, torn::finish);
        }
    }

    @Test
    void damaged_attachments_do_not_displace_an_intact_backup() throws Exception {
        backUp("s1", contents(CLUSTER), null);
        backUp("s2", contents(CLUSTER), null);
        Files.delete(download().resolve(Attachments.fileName(2)));
        assertTrue(assertThrows(IOException.class, () -> prune(1))
                .toString()
                .contains("attachments.zip.qcow2 is missing"));
        assertEquals(2, Repository.readManifest(location()).backups().size());
    }

    @Test
    void only_generated_keys_are_not_stretched() {
        for (String typed : List.of(
                "correct horse battery staple 123",
                "correcthorsebatterystaplequickbrownfoxjumpsvz",
                "TheQuickBrownFoxJumpsOverTheLazyDogAndRuns2026",
                "12345678901234567890123456789012",
                "a".repeat(64),
                "Съешь же ещё этих мягких французских булок, да выпей чаю")) {
            for (String charset : List.of("UTF-8", "UTF-16", "windows-1251")) {
                byte[] bytes = (typed + "\n").getBytes(Charset.forName(charset));
                assertFalse(EncryptionKey.looksRandom(bytes), typed + " in " + charset);
            }
        }
        byte[] generated = Digests.sha256().digest(new byte[1]);
        assertTrue(EncryptionKey.looksRandom(generated));
        for (String text :
                List.of(HexFormat.of().formatHex(generated), Base64.getEncoder().encodeToString(generated))) {
            assertTrue(EncryptionKey.looksRandom((text + "\n").getBytes(StandardCharsets.UTF_8)), text);
        }
    }
}
