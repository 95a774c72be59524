package dev.lockstep.backup;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.s3.Bucket;
import dev.lockstep.backup.s3.Payload;
import dev.lockstep.backup.s3.S3Settings;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Repositories on a real S3 server with TLS, and behind a proxy that injects faults.
@NeedsPeers
class S3RepositoryTest extends RepositoryContract {
    @TempDir
    static Path serverDirectory;

    private static final Map<String, String> VARIABLES = new HashMap<>();
    private static @Nullable S3Rig server;

    /// The characters test the signature's encoding.
    private final String prefix = "a b+ü%/" + UUID.randomUUID() + "/";

    private @Nullable FaultyProxy proxy;

    @BeforeAll
    static void startServer() throws Exception {
        server = new S3Rig(serverDirectory);
        VARIABLES.putAll(server.variables);
        await().ignoreExceptions().untilAsserted(() -> assertEquals(List.of(), bucket().list("")));
    }

    @AfterAll
    static void stopServer() throws IOException {
        if (server != null) {
            server.close();
        }
    }

    @AfterEach
    void stopProxy() throws IOException {
        if (proxy != null) {
            proxy.close();
        }
    }

    private static S3Settings settings(String variable, String value) throws IOException {
        Map<String, String> changed = new HashMap<>(VARIABLES);
        changed.put(variable, value);
        return S3Settings.fromEnvironment(changed);
    }

    private static Bucket bucket() throws IOException {
        return new Bucket(S3Settings.fromEnvironment(VARIABLES), "backups", null);
    }

    @Override
    Location location() throws IOException {
        return Location.parse(
                "s3://backups/" + prefix, settings("AWS_ENDPOINT_URL_S3", proxy == null ? "" : proxy.endpoint()));
    }

    @Override
    void expireLease() throws IOException {
        bucket().delete(prefix + "lock");
    }

    @Override
    int multipartBytes() {
        return 42 * MIB;
    }

    @Override
    Path download() throws IOException {
        Path copy = Files.createDirectory(tempDir.resolve("copy"));
        for (String name : bucket().list(prefix)) {
            Files.write(
                    copy.resolve(name),
                    Objects.requireNonNull(bucket().get(prefix + name)).bytes());
        }
        return copy;
    }

    @Override
    void assertClean() throws IOException {
        super.assertClean();
        await().ignoreExceptions().untilAsserted(() -> {
            try (Stream<Path> files = Files.walk(serverDirectory.resolve("data/.minio.sys/multipart"))) {
                assertEquals(
                        List.of(),
                        files.filter(file -> file.endsWith("xl.meta")).toList());
            }
        });
    }

    private void inject(FaultyProxy.Rule rule) throws Exception {
        if (proxy == null) {
            proxy = new FaultyProxy(Objects.requireNonNull(server).port, serverDirectory.resolve("certs/public.crt"));
        }
        proxy.rule = rule;
    }

    @Test
    void a_prune_deletes_whole_chains_and_defers_merges() throws Exception {
        byte[] disk = contents(MIB);
        backUp("s1", disk, null);
        backUp("s2", disk, "s1", change(disk, 0, 1, 1));
        backUp("s3", disk, null);
        backUp("s4", disk, "s3", change(disk, 0, 1, 2));
        Manifest.Image top = Repository.readManifest(location()).image("000004-a.qcow2");
        prune(3);
        assertEquals(List.of(2, 3, 4), assertRestorable(location()));
        prune(1);
        assertEquals(List.of(4), assertRestorable(location()));
        assertEquals(top, Repository.readManifest(location()).image("000004-a.qcow2"));
        assertClean();
        bucket().delete(prefix + "000003-a.qcow2");
        backUp("s5", disk, "s4");
        assertEquals("full backup: 000003-a.qcow2 is missing", reported.getLast());
    }

    @Test
    void a_prune_deletes_no_image_that_is_being_read() throws Exception {
        byte[] first = contents(MIB);
        backUp("s1", first, null);
        backUp("s2", contents(MIB), null);
        backUp("s3", contents(MIB), null);
        try (Closer served = new Closer()) {
            Gate disk;
            try (Repository reader = open(Repository.Access.READ)) {
                prune(1);
                assertTrue(reported.toString().contains("the next backup or prune deletes 4 images"));
                disk = reader.openDisk(
                        reader.manifest().backups().getFirst().disks().getFirst(), served);
            }
            prune(1);
            assertEquals(
                    List.of("000001-a.qcow2"),
                    Repository.readManifest(location()).garbage());
            ByteBuffer read = ByteBuffer.allocate(MIB);
            disk.read(0, read);
            assertArrayEquals(first, read.array());
        }
        prune(1);
        assertEquals(List.of(3), assertRestorable(location()));
        assertClean();
    }

    @Test
    void a_reader_may_lack_the_right_to_write_and_a_dead_one_expires() throws Exception {
        backUp("s1", contents(CLUSTER), null);
        backUp("s2", contents(CLUSTER), null);
        inject((head, forward) -> head.startsWith("PUT") ? FaultyProxy.error(403, "AccessDenied") : forward.send());
        assertEquals(List.of(1, 2), assertRestorable(location()));
        try (Repository unprotected = open(Repository.Access.READ)) {
            bucket().put(prefix + "reader-00", Payload.of(new byte[] {'*'}), null, "dead");
            inject((_, forward) ->
                    forward.send().replaceFirst("Last-Modified: .*", "Last-Modified: Thu, 01 Jan 2015 00:00:00 GMT"));
            prune(1);
            Path target = Files.writeString(tempDir.resolve("out"), "kept");
            Manifest.Disk pruned =
                    unprotected.manifest().backups().getFirst().disks().getFirst();
            assertError(
                    "a prune has removed it",
                    () -> Restorer.restore(unprotected, pruned, target, Restorer.Format.RAW, true));
            assertEquals("kept", Files.readString(target));
        }
        assertClean();
    }

    @Test
    void throttling_lost_replies_and_errors_in_200_replies_are_survived() throws Exception {
        Map<String, AtomicInteger> attempts = new ConcurrentHashMap<>();
        inject((head, forward) -> {
            String line = head.lines().findFirst().orElseThrow();
            if (line.startsWith("PUT") && !head.contains("Content-MD5")) {
                return FaultyProxy.error(400, "MissingContentMD5");
            }
            int attempt =
                    attempts.computeIfAbsent(line, _ -> new AtomicInteger()).incrementAndGet();
            if (attempt == 1 && !line.startsWith("HEAD")) {
                return line.startsWith("POST")
                        ? FaultyProxy.error(200, "InternalError")
                        : FaultyProxy.error(503, "SlowDown");
            }
            String reply = forward.send();
            boolean lost = attempt == 2 || (line.startsWith("PUT") && line.contains("manifest") && attempt % 2 == 0);
            return !lost ? reply : line.startsWith("GET") ? reply.substring(0, reply.length() - 3) : "";
        });
        backUp("s1", contents(multipartBytes() / 2), null);
        assertTrue(attempts.keySet().stream().anyMatch(line -> line.contains("partNumber=2")), attempts::toString);
        assertEquals(List.of(1), assertRestorable(location()));
        assertClean();
    }

    @Test
    void a_commit_that_arrives_after_its_failure_does_not_list_deleted_images() throws Exception {
        AtomicInteger writes = new AtomicInteger();
        AtomicReference<FaultyProxy.@Nullable Forward> delayed = new AtomicReference<>();
        inject((head, forward) -> {
            // The manifest is created, announces the images, and then lists them.
            if (head.matches("(?s)PUT \\S*manifest.*") && writes.incrementAndGet() == 3) {
                delayed.set(forward);
                return FaultyProxy.error(400, "Injected");
            }
            return forward.send();
        });
        byte[] disk = contents(MIB);
        assertThrows(IOException.class, () -> backUp("s1", disk, null));
        assertTrue(Objects.requireNonNull(delayed.get()).send().startsWith("HTTP/1.1 412"));
        expected.put(1, disk);
        assertEquals(List.of(1), assertRestorable(location()));
    }

    @Test
    @SoakOnly
    void a_hanging_server_stops_the_copy_and_an_interrupt_ends_it() throws Exception {
        Semaphore hanging = new Semaphore(0);
        inject((head, forward) -> {
            if (head.contains("partNumber")) {
                hanging.acquireUninterruptibly();
            }
            return forward.send();
        });
        AtomicLong reached = new AtomicLong();
        BlockDevice disk = new FilterDevice(new MemoryDevice(100L << 30)) {
            @Override
            public List<Extent> extents(long offset, long length) {
                return List.of(Extent.of(offset, length, Extent.Kind.DATA));
            }

            @Override
            public boolean readNow(long offset, ByteBuffer target) {
                return false;
            }

            @Override
            public void read(long offset, ByteBuffer target) {
                reached.addAndGet(target.remaining());
                while (target.hasRemaining()) {
                    target.putLong(1);
                }
            }
        };
        Thread caller = Thread.currentThread();
        AtomicLong before = new AtomicLong();
        SnapshotBackup.Listener interrupter = new SnapshotBackup.Listener() {
            @Override
            public void report(String message) {}

            @Override
            public void progress(long doneBytes, long totalBytes) {
                if (before.getAndSet(doneBytes) == doneBytes && hanging.getQueueLength() == 4) {
                    caller.interrupt();
                }
            }
        };
        try (Repository repository = open(Repository.Access.CREATE)) {
            assertThrows(
                    InterruptedException.class, () -> request("s1", disk, null).writeTo(repository, interrupter));
        } finally {
            hanging.release(100);
        }
        assertTrue(reached.get() < 11 * 16 * MIB + 32 * MIB, reached::toString);
        assertClean();
    }

    @Test
    void a_renewed_lease_is_respected_and_an_expired_one_is_taken() throws Exception {
        backUp("s1", contents(CLUSTER), null);
        bucket().put(prefix + "lock", Payload.of(new byte[1]), null, "dead");
        AtomicInteger renewals = new AtomicInteger();
        inject((_, forward) -> forward.send().replaceFirst("(?i)etag: .*", "ETag: " + renewals.incrementAndGet()));
        assertThrows(RepositoryBusyException.class, () -> open(Repository.Access.WRITE));
        inject((_, forward) ->
                forward.send().replaceFirst("Last-Modified: .*", "Last-Modified: Thu, 01 Jan 2015 00:00:00 GMT"));
        backUp("s2", contents(CLUSTER), null);
        assertNull(bucket().stat(prefix + "lock"));
    }

    @Test
    void a_server_without_conditional_writes_is_rejected() throws Exception {
        inject((head, forward) -> head.startsWith("PUT") ? FaultyProxy.reply(200, "") : forward.send());
        assertFails("ignores conditional writes", location());
    }

    @Test
    void all_pages_of_a_list_are_read_and_an_endless_one_fails() throws Exception {
        String page =
                "<ListBucketResult><IsTruncated>%s</IsTruncated><NextContinuationToken>a&amp;=b</NextContinuationToken><CommonPrefixes><Prefix>%s/</Prefix></CommonPrefixes></ListBucketResult>";
        inject((head, _) -> FaultyProxy.reply(
                200,
                head.contains("continuation-token=a%26%3Db")
                        ? page.formatted(false, "two")
                        : page.formatted(true, "one")));
        Location root = Location.parse(
                "s3://backups",
                settings("AWS_ENDPOINT_URL", Objects.requireNonNull(proxy).endpoint()));
        assertEquals(List.of("one", "two"), root.children());
        for (String body : List.of(page.formatted(true, "one"), "<html>", "<a>".repeat(40_000))) {
            inject((_, _) -> FaultyProxy.reply(200, body));
            assertTrue(
                    assertThrows(IOException.class, root::children).toString().contains("malformed or does not end"));
        }
    }

    @Test
    void errors_name_the_remedy_and_no_credentials() throws Exception {
        assertFails(
                "The secret key is wrong",
                Location.parse("s3://backups/x", settings("AWS_SECRET_ACCESS_KEY", "wrong")));
        assertFails("Set AWS_CA_BUNDLE", Location.parse("s3://backups/x", settings("AWS_CA_BUNDLE", "")));
        assertFails("Create the bucket", Location.parse("s3://absent/x", S3Settings.fromEnvironment(VARIABLES)));
        assertFails(
                "Check the endpoint",
                Location.parse("s3://backups/x", settings("AWS_ENDPOINT_URL", "https://127.0.0.1:" + Ports.free())));
        inject((_, _) ->
                FaultyProxy.error(403, VARIABLES.get("AWS_ACCESS_KEY_ID") + VARIABLES.get("AWS_SECRET_ACCESS_KEY")));
        assertFails("403 ****** injected", location());
    }

    private static void assertFails(String message, Location location) {
        assertError(message, () -> Repository.open(location, Repository.Access.CREATE, null));
    }
}
