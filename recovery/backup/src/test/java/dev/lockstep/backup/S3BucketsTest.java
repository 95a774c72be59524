package dev.lockstep.backup;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.s3.Bucket;
import dev.lockstep.backup.s3.Payload;
import dev.lockstep.backup.s3.S3Settings;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import javax.net.SocketFactory;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A second S3 server, SeaweedFS, with versioning and Object Lock. A proxy adds the rules of other servers and buckets.
@NeedsPeers
class S3BucketsTest extends RepositoryFixture {
    @TempDir
    static Path serverDirectory;

    @SuppressWarnings("NullAway.Init")
    private static S3Rig server;

    private final String prefix = UUID.randomUUID() + "/";
    private final Map<String, String> variables = new HashMap<>(server.variables);
    private final FaultyProxy proxy;
    private final Bucket bucket;

    S3BucketsTest() throws Exception {
        bucket = new Bucket(S3Settings.fromEnvironment(variables), "locked", null);
        proxy = new FaultyProxy(server.port, SocketFactory.getDefault());
    }

    @BeforeAll
    static void startServer() throws Exception {
        server = new S3Rig(serverDirectory, "--seaweedfs");
        server.createLockedBucket("locked");
    }

    @AfterAll
    static void stopServer() throws IOException {
        server.close();
    }

    @AfterEach
    void stopProxy() throws IOException {
        proxy.close();
    }

    @Override
    Location location() throws IOException {
        return Location.fromEnvironment("s3://locked/" + prefix, variables);
    }

    private void inject(FaultyProxy.Rule rule) {
        variables.put("AWS_ENDPOINT_URL", proxy.endpoint());
        proxy.rule = rule;
    }

    /// Rejects the requests whose head begins with a pattern.
    private void reject(String pattern, int status, String code) {
        inject((head, forward) ->
                head.matches("(?s)(" + pattern + ").*") ? FaultyProxy.error(status, code) : forward.send());
    }

    @Test
    void a_server_may_require_checksums_and_etags_without_quotes() throws Exception {
        reject("PUT(?!.*Content-MD5)|PUT.*If-Match: \"", 412, "PreconditionFailed");
        backUp("s1", contents(CLUSTER), null);
        try (Repository stalled = open(Repository.Access.WRITE)) {
            bucket.delete(prefix + "lock");
            backUp("s2", contents(CLUSTER), null);
            assertThrows(RepositoryBusyException.class, () -> stalled.pin(1, true));
        }
        variables.putAll(server.variables);
        try (Repository reader = open(Repository.Access.READ)) {
            backUp("s3", contents(CLUSTER), null);
            prune(1);
            assertEquals(List.of(1, 2), assertRestorable(reader));
        }
        prune(1);
        assertTrue(reported.toString().contains("the bucket has versioning"), reported::toString);
        assertClean();
    }

    @Test
    @SoakOnly
    void an_upload_in_parts_needs_no_right_to_list_uploads() throws Exception {
        reject("GET \\S*uploads=", 403, "AccessDenied");
        backUp("s1", contents(24 * MIB), null);
        assertEquals(List.of(1), assertRestorable(location()));
    }

    @Test
    void backups_need_no_right_to_delete() throws Exception {
        reject("DELETE|GET \\S*uploads=", 403, "AccessDenied");
        backUp("s1", contents(CLUSTER), null);
        assertEquals(
                "released", Objects.requireNonNull(bucket.stat(prefix + "lock")).writeId());
        List<String> objects = bucket.list(prefix);
        Repository.inspect(location()).close();
        assertEquals(objects, bucket.list(prefix));
        backUp("s2", contents(CLUSTER), null);
        assertEquals(List.of(1, 2), assertRestorable(location()));
        assertError("must allow s3:DeleteObject", () -> prune(1));
        backUp("s3", contents(CLUSTER), null);
        reject("DELETE \\S*qcow2", 403, "ObjectLocked");
        assertError("A retention lock protects", () -> prune(2));
        variables.putAll(server.variables);
        prune(2);
        assertNull(bucket.stat(prefix + "000001-a.qcow2"));
    }

    @Test
    void a_merge_that_is_cut_off_at_any_request_damages_nothing_and_is_completed() throws Exception {
        byte[] disk = contents(2 * CLUSTER);
        backUp("s", disk, null);
        AtomicLong left = new AtomicLong(-1);
        proxy.rule =
                (head, forward) -> head.matches("(?s)(PUT|DELETE) \\S*(qcow2|json).*") && left.decrementAndGet() < 0
                        ? FaultyProxy.error(400, "Injected")
                        : forward.send();
        for (int step = 0; left.get() < 0; step += Rounds.stride(3)) {
            int id = 0;
            for (int run = 1; run <= 4; run++) {
                id = backUp("s", disk, "s", change(disk, run % 2 * CLUSTER, CLUSTER, 4 * step + run));
            }
            left.set(step);
            variables.put("AWS_ENDPOINT_URL", proxy.endpoint());
            try {
                prune(2);
            } catch (IOException e) {
                assertTrue(left.get() < 0, e::toString);
            }
            variables.putAll(server.variables);
            assertTrue(assertRestorable(location()).containsAll(List.of(id - 1, id)));
            prune(2);
            assertEquals(List.of(id - 1, id), assertRestorable(location()));
            assertEquals(4, Repository.readManifest(location()).images().size());
            assertClean();
        }
    }

    @Test
    void a_pin_protects_a_reader_without_a_lease_from_merges() throws Exception {
        byte[] disk = contents(CLUSTER);
        for (int run = 1; run <= 6; run++) {
            backUp("s", disk, "s", change(disk, 0, CLUSTER, run));
        }
        try (Repository repository = open(Repository.Access.WRITE)) {
            repository.pin(3, true);
        }
        try (Repository reader = Repository.inspect(location())) {
            prune(1);
            new Verifier(reader, Verifier.Depth.CHECKSUM).require("000003-a.qcow2", "restore a");
        }
        assertNull(bucket.stat(prefix + "000004-a.qcow2"));
        assertEquals(List.of(3, 6), assertRestorable(location()));
    }

    @Test
    void an_archived_image_is_not_damaged_and_starts_a_new_chain() throws Exception {
        key = new EncryptionKey(Files.writeString(tempDir.resolve("key"), "0123456789abcdef".repeat(4)));
        byte[] disk = contents(CLUSTER);
        backUp("s1", disk, null);
        backUp("s2", disk, null);
        reject("GET \\S*/00000[12]-", 403, "InvalidObjectState");
        backUp("s3", disk, "s2");
        assertEquals("full backup: the chain of a has archived images", reported.getLast());
        prune(2);
        assertError("The object is archived", () -> assertRestorable(location()));
        variables.putAll(server.variables);
        assertEquals(List.of(2, 3), assertRestorable(location()));
    }

    @Test
    void each_error_names_its_cause_and_renewed_credentials_are_used() throws Exception {
        reject("PUT.*If-", 501, "NotImplemented");
        assertError("does not support conditional writes", () -> open(Repository.Access.CREATE));
        reject("PUT", 403, "QuotaExceeded");
        assertError("raise the quota", () -> open(Repository.Access.CREATE));
        reject("PUT", 401, "Unauthorized");
        assertError("does not accept the access key", () -> open(Repository.Access.CREATE));
        reject("\\w+ \\S*/lock ", 400, "ExpiredToken");
        assertError("token has expired", () -> open(Repository.Access.CREATE));
        reject("PUT.*If-Match", 412, "PreconditionFailed");
        assertError("rejects a correct ETag", () -> backUp("s1", contents(CLUSTER), null));

        reject(".*security-token: old", 400, "ExpiredToken");
        String profile = "[default]\naws_access_key_id=%s\naws_secret_access_key=%s\n"
                .formatted(variables.remove("AWS_ACCESS_KEY_ID"), variables.remove("AWS_SECRET_ACCESS_KEY"));
        Path file = Files.writeString(tempDir.resolve("credentials"), profile + "aws_session_token=old");
        variables.put("AWS_SHARED_CREDENTIALS_FILE", file.toString());
        Location opened = location();
        assertError("token has expired", () -> Repository.exists(opened));
        reject(".*security-token: old", 403, "AccessDenied");
        assertError("token has expired", () -> Repository.exists(opened));
        Files.writeString(file, profile);
        assertTrue(Repository.exists(opened));
    }

    @Test
    void a_restore_downloads_its_chain_once_and_detects_damage_with_or_without_temporary_space() throws Exception {
        compress = true;
        byte[] disk = contents(2 * MIB);
        backUp("s1", disk, null);
        backUp("s2", disk, "s1", change(disk, MIB / 2, MIB, 1));
        Manifest manifest = Repository.readManifest(location());
        long chain = manifest.image("000001-a.qcow2").bytes()
                + manifest.image("000002-a.qcow2").bytes();
        AtomicLong downloaded = new AtomicLong();
        inject((_, forward) -> {
            String reply = forward.send();
            downloaded.addAndGet(reply.length());
            return reply;
        });
        Path target = tempDir.resolve("out");
        // The first restore creates the file, and the second overwrites it.
        List<Path> spaces = List.of(tempDir.resolve("absent"), tempDir);
        for (Path space : spaces) {
            downloaded.set(0);
            restore(target, space);
            assertArrayEquals(disk, Files.readAllBytes(target));
            assertTrue(downloaded.get() <= 1.1 * chain, downloaded + " bytes for " + chain);
        }

        byte[] image =
                Objects.requireNonNull(bucket.get(prefix + "000001-a.qcow2")).bytes();
        image[CLUSTER - 1] ^= 1;
        bucket.overwrite(prefix + "000001-a.qcow2", Payload.of(image));
        Files.writeString(target, "kept");
        for (Path space : spaces) {
            assertError("does not match its checksum", () -> restore(target, space));
            assertError("does not match its checksum", () -> restore(tempDir.resolve("new"), space));
        }
        assertEquals("kept", Files.readString(target));
        assertFalse(Files.exists(tempDir.resolve("new")));
        try (Repository repository = open(Repository.Access.READ);
                BlockDevice export = device(new byte[disk.length])) {
            Manifest.Disk damaged = repository.manifest().heads().getFirst();
            assertError(
                    "does not match its checksum", () -> Restorer.restore(repository, damaged, export, false, _ -> {}));
            assertEquals(0, Delta.nonZeroBytes(new Gate(export)));
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_restore_that_verifies_while_it_copies_reports_any_damage_as_such(boolean encrypted) throws Exception {
        compress = !encrypted;
        key = encrypted
                ? new EncryptionKey(Files.writeString(tempDir.resolve("key"), "0123456789abcdef".repeat(4)))
                : null;
        byte[] disk = contents(16 * CLUSTER);
        backUp("s1", disk, null);
        backUp("s2", disk, "s1", change(disk, 0, CLUSTER, 1));
        String name = prefix + "000001-a.qcow2";
        byte[] intact = Objects.requireNonNull(bucket.get(name)).bytes();
        // The header's magic, size and encryption method, the key slot or the data, and the tables at the end.
        IntStream tables = IntStream.rangeClosed(1, 4).map(it -> intact.length - it * CLUSTER + 5);
        for (int at : IntStream.concat(IntStream.of(0, 29, 35, CLUSTER, CLUSTER + 120, CLUSTER + 4096), tables)
                .toArray()) {
            byte[] image = intact.clone();
            image[at] ^= 0x10;
            bucket.overwrite(name, Payload.of(image));
            try (Repository repository = open(Repository.Access.READ);
                    BlockDevice export = device(new byte[disk.length])) {
                Manifest.Disk head = repository.manifest().heads().getFirst();
                assertError(
                        "000001-a.qcow2 does not match its checksum",
                        () -> Restorer.restore(repository, head, export, false, _ -> {}));
                assertEquals(0, Delta.nonZeroBytes(new Gate(export)));
            }
        }
    }

    @Test
    void a_restore_rejects_a_wrong_key_without_verifying_the_full_backup() throws Exception {
        key = new EncryptionKey(Files.writeString(tempDir.resolve("key"), "0123456789abcdef".repeat(4)));
        byte[] disk = contents(16 * CLUSTER);
        backUp("s1", disk, null);
        backUp("s2", disk, "s1", change(disk, 0, CLUSTER, 1));
        // Only a checksum of the whole image reveals this.
        String name = prefix + "000001-a.qcow2";
        byte[] image = Objects.requireNonNull(bucket.get(name)).bytes();
        image[image.length - 8 * CLUSTER] ^= 0x10;
        bucket.overwrite(name, Payload.of(image));
        key = new EncryptionKey(Files.writeString(tempDir.resolve("wrong"), "fedcba9876543210".repeat(4)));
        try (Repository repository = open(Repository.Access.READ);
                BlockDevice export = device(new byte[disk.length])) {
            Manifest.Disk head = repository.manifest().heads().getFirst();
            assertError("does not unlock", () -> Restorer.restore(repository, head, export, false, _ -> {}));
        }
    }

    @Test
    @NeedsRoot
    void downloads_leave_their_file_system_to_the_restore() throws Exception {
        byte[] disk = new byte[6 * MIB];
        random.nextBytes(disk);
        Arrays.fill(disk, 0, 2 * MIB, (byte) 1);
        compress = true;
        backUp("s1", disk, null);
        Path space = Files.createDirectory(tempDir.resolve("small"));
        Host.run("mount", "-t", "tmpfs", "-o", "size=10M", "none", space.toString());
        variables.put("TMPDIR", space.toString());
        try {
            Path target = space.resolve("out");
            for (boolean exists : List.of(false, true)) {
                if (exists) {
                    Files.writeString(target, "old");
                }
                try (Repository repository = open(Repository.Access.READ)) {
                    Restorer.restore(
                            repository, repository.manifest().heads().getFirst(), target, Restorer.Format.RAW, true);
                }
                assertArrayEquals(disk, Files.readAllBytes(target));
            }
        } finally {
            Host.run("umount", "--lazy", space.toString());
        }
    }

    private void restore(Path target, Path space) throws IOException, InterruptedException {
        variables.put("TMPDIR", space.toString());
        try (Repository repository = open(Repository.Access.READ)) {
            Manifest.Disk disk = repository.manifest().heads().getFirst();
            if (Files.exists(target) && Files.exists(space)) {
                // A cluster verifies all volumes before it overwrites the first.
                new Verifier(repository, Verifier.Depth.CHECKSUM).require(disk.file(), "restore");
            }
            Restorer.restore(repository, disk, target, Restorer.Format.RAW, true);
        }
    }
}
