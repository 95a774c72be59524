package dev.lockstep.backup;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// What holds for a repository on any storage.
abstract class RepositoryContract extends RepositoryFixture {
    /// Makes the current writer look as if it had not renewed its lease.
    abstract void expireLease() throws IOException;

    /// Returns the size of a disk whose image has two whole parts and some more, a multiple of 2 MiB.
    abstract int multipartBytes();

    /// Returns a directory with the repository's files.
    abstract Path download() throws IOException;

    @Test
    void an_increment_needs_the_last_backup_as_its_base() throws Exception {
        byte[] disk = contents(2 * MIB + 100);
        backUp("s1", disk, null);
        backUp(
                "s2",
                disk,
                "s1",
                change(disk, 10, 10, 7),
                change(disk, 3 * CLUSTER, 2 * CLUSTER, 0),
                change(disk, 2 * MIB + 1, 99, 8));
        backUp("s3", disk, "s1", change(disk, CLUSTER, 1, 9));
        backUp("s4", disk, "s3");
        assertEquals(
                List.of(
                        "full backup: this is the first backup of a in this repository",
                        "full backup: the changes of a since its last backup are not known"),
                reported);
        Manifest.Image increment = Repository.readManifest(location()).image("000002-a.qcow2");
        assertEquals("000001-a.qcow2", increment.backing());
        // Two clusters of data, the header and four tables.
        assertEquals(7 * CLUSTER, increment.bytes());
        assertEquals(List.of(1, 2, 3, 4), assertRestorable(location()));
        prune(2);
        assertEquals(List.of(3, 4), assertRestorable(location()));
        assertClean();
    }

    @ParameterizedTest
    @ValueSource(strings = {"plain", "compressed", "encrypted"})
    @NeedsPeers
    void a_copy_of_the_files_is_a_repository_and_valid_for_qemu(String kind) throws Exception {
        Path keyFile = Files.writeString(tempDir.resolve("key"), "0123456789abcdef".repeat(4));
        compress = kind.equals("compressed");
        key = kind.equals("encrypted") ? new EncryptionKey(keyFile) : null;
        byte[] disk = contents(kind.equals("plain") ? multipartBytes() / 2 : 3 * MIB);
        backUp("s1", disk, null);
        backUp("s2", disk, "s1", change(disk, 100, MIB, 0), change(disk, 2 * MIB, CLUSTER, 1));
        assertClean();
        Path copy = download();
        assertEquals(List.of(1, 2), assertRestorable(location()));
        assertEquals(List.of(1, 2), assertRestorable(Location.parse(copy.toString(), null)));

        String secret = "--object=secret,id=k,file=" + keyFile;
        String first = "file.filename=" + copy.resolve("000001-a.qcow2") + (key == null ? "" : ",encrypt.key-secret=k");
        String second = first.replace("000001", "000002") + (key == null ? "" : ",backing.encrypt.key-secret=k");
        Host.run("qemu-img", "check", secret, "--image-opts", first);
        Host.run("qemu-img", "check", secret, "--image-opts", second);
        Host.run(
                "qemu-img",
                "compare",
                secret,
                "--image-opts",
                second,
                "driver=raw,file.filename=" + Files.write(tempDir.resolve("disk.raw"), disk));
        assertEquals(
                Repository.readManifest(location()).image("000001-a.qcow2").sha256() + "  -",
                Host.run(
                        "sh",
                        "-c",
                        "split -b 1M --filter='openssl sha256 -binary' \"$0\" | sha256sum",
                        copy + "/000001-a.qcow2"));
        assertEquals(
                key == null,
                Files.readString(copy.resolve(Attachments.fileName(1)), StandardCharsets.ISO_8859_1)
                        .contains("guest.xml"));
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_stalled_writer_is_taken_over_and_can_do_no_damage(boolean resumesFirst) throws Exception {
        byte[] disk = contents(MIB);
        backUp("s1", disk, null);
        try (Repository loser = open(Repository.Access.PRUNE)) {
            byte[] lost = contents(resumesFirst ? MIB : multipartBytes());
            BackupWriter stalled = start(loser, lost);
            expireLease();
            try (Repository winner = open(Repository.Access.WRITE)) {
                winner.cleanUp();
                try (BackupWriter writer = start(winner, disk)) {
                    if (resumesFirst) {
                        assertFenced(loser, stalled, lost);
                    }
                    expected.put(commit(winner, writer, disk).id(), disk);
                }
            }
            if (!resumesFirst) {
                assertFenced(loser, stalled, lost);
            }
        }
        assertEquals(2, assertRestorable(location()).size());
        assertClean();
    }

    private static void assertFenced(Repository loser, BackupWriter writer, byte[] contents) throws IOException {
        try (writer) {
            assertThrows(IOException.class, () -> commit(loser, writer, contents));
        }
        assertThrows(RepositoryBusyException.class, loser::cleanUp);
        assertThrows(RepositoryBusyException.class, () -> loser.pin(1, true));
        assertThrows(RepositoryBusyException.class, () -> loser.retain(List.of()));
    }

    private static BackupWriter start(Repository repository, byte[] contents) throws IOException {
        BackupWriter writer = new BackupWriter(
                repository,
                repository.nextId(),
                List.of(new BackupWriter.Target("a", contents.length, null)),
                Map.of("guest.xml", "definition s2".getBytes(StandardCharsets.UTF_8)),
                false);
        writer.disk("a").write(0, ByteBuffer.wrap(contents), WriteFlag.NONE);
        return writer;
    }

    private static Manifest.Backup commit(Repository repository, BackupWriter writer, byte[] contents)
            throws IOException {
        return writer.commit(
                Instant.now(),
                List.of(new Manifest.Disk(
                        "a", contents.length, writer.file("a"), List.of(), "a", "a", List.of(), false)),
                "s2",
                repository.manifest().backups());
    }

    @Test
    void an_interrupted_backup_leaves_nothing() throws Exception {
        Thread caller = Thread.currentThread();
        try (Repository repository = open(Repository.Access.CREATE);
                MemoryDevice disk = device(contents(multipartBytes()))) {
            BlockDevice interrupting = new FilterDevice(disk) {
                @Override
                public boolean readNow(long offset, ByteBuffer target) {
                    return false;
                }

                @Override
                public void read(long offset, ByteBuffer target) throws BlockException {
                    if (offset == size() - MIB) {
                        caller.interrupt();
                    }
                    super.read(offset, target);
                }
            };
            assertThrows(
                    InterruptedException.class,
                    () -> request("s1", interrupting, null).writeTo(repository, reported::add));
        }
        assertEquals(List.of(), assertRestorable(location()));
        assertClean();
    }
}
