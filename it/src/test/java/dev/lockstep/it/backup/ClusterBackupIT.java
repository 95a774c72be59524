package dev.lockstep.it.backup;

import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestSnapshots.MIB;
import static dev.lockstep.it.cluster.TestSnapshots.TIMEOUT;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.s3.S3Settings;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.cluster.backup.ClusterRestore;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.PairTls;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.metrics.MetricsServer;
import dev.lockstep.metrics.Queries;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The backups that a cluster takes by itself, and their restore.
@NeedsPeers
class ClusterBackupIT {
    private static final String KEY = "0123456789abcdef".repeat(4);

    @TempDir
    Path directory;

    /// Runs the commands of a test that needs the settings of an S3 server.
    private @Nullable Tool s3Client;

    /// Runs `lockstep backup` on a host. `@` stands for the test's directory.
    private Peer.Result backup(TestCluster cluster, String host, String arguments) throws IOException {
        String line = "backup %s --monitor %s"
                .formatted(arguments, cluster.config(host).control());
        String[] words = line.replace("@", directory.toString()).split(" +");
        return s3Client == null ? Tool.run(words) : s3Client.call(words);
    }

    private static void assertFails(Peer.Result result, String cause) {
        assertEquals(1, result.exit(), result::toString);
        assertTrue(result.errors().contains(cause), result.errors());
    }

    private static List<Boolean> increments(Location location) throws IOException {
        Manifest manifest = Repository.readManifest(location);
        return manifest.allDisks()
                .map(disk -> manifest.image(disk.file()).backing() != null)
                .toList();
    }

    @Test
    void backups_on_s3_stay_incremental_through_a_lost_host_and_restore_on_a_new_cluster() throws Exception {
        Files.writeString(directory.resolve("key"), KEY);
        String repo = "--repo s3://backups/site --key-file @/key";
        try (S3Server server = new S3Server(Files.createDirectory(directory.resolve("s3")));
                Tool tool = new Tool(server.environment())) {
            s3Client = tool;
            Map<String, String> environment = server.environment();
            Location vm1 = Location.parse("s3://backups/site/volumes/vm1", S3Settings.fromEnvironment(environment));
            try (TestCluster old = TestCluster.withFastFailover(
                    Files.createDirectory(directory.resolve("old")), "alpha", "bravo", "charlie")) {
                backup(old, "alpha", "schedule set --all --every 300d --keep-last 5 " + repo)
                        .expectSuccess();
                old.join(old.configure("delta", 0, "key", old.etcd.arbiterOptions()));
                VolumeStatus created = old.on("alpha")
                        .create(new VolumeCalls.Demand("vm1", 0, 8L * MIB, 3), null, export -> {
                            try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(export))) {
                                disk.write(0, TestSnapshots.content(1), Set.of());
                                disk.flush();
                            }
                        });
                await().atMost(TIMEOUT)
                        .until(() -> Repository.exists(vm1) && increments(vm1).size() == 1);
                await().atMost(TIMEOUT)
                        .until(() -> Files.isDirectory(old.pool("delta").resolve("backup-destinations")));

                String lost = Objects.requireNonNull(created.primary());
                String survivor = lost.equals("alpha") ? "bravo" : "alpha";
                old.crash(lost);
                TestSnapshots.on(old, survivor).fill("vm1", 1, 2);
                backup(old, survivor, "schedule run vm1").expectSuccess();

                assertEquals(List.of(false, true), increments(vm1).subList(0, 2));
                assertEquals(1, TestSnapshots.on(old, survivor).list("vm1").size());
                String stored = old.etcd.control("get --prefix lockstep/")
                        + old.on(survivor).status();
                assertTrue(stored.contains("s3://backups/site"));
                Stream.of(
                                environment.get("AWS_SECRET_ACCESS_KEY"),
                                Base64.getEncoder().encodeToString(KEY.getBytes(UTF_8)))
                        .forEach(secret -> assertFalse(stored.contains(secret)));
            }

            try (TestCluster fresh =
                    TestCluster.withFastFailover(Files.createDirectory(directory.resolve("new")), "echo", "foxtrot")) {
                TestSnapshots echo = TestSnapshots.on(fresh, "echo");
                assertFails(backup(fresh, "echo", "restore --volume vm2 " + repo), "has no backup of it");
                backup(fresh, "echo", "restore --volume vm1 " + repo).expectSuccess();
                echo.assertFilled("vm1", 1, 2, 0);

                VolumeStatus _ = echo.client().resize("vm1", 9L * MIB);
                echo.fill("vm1", 7, 7, 7, 7, 7, 7, 7, 7, 7);
                assertFails(backup(fresh, "echo", "restore --volume vm1 " + repo), "Pass --force");
                var _ = echo.create("vm1@before-restore-by-user");
                interruptRestore(fresh, vm1);
                fresh.awaitAttention("echo", "a restore from a backup is under way or was interrupted");
                backup(fresh, "echo", "restore --volume vm1 --at 1 --force " + repo)
                        .expectSuccess();
                echo.assertFilled("vm1", 1, 0, 0, 0, 0, 0, 0, 0, 0);
                assertEquals(2, echo.names("vm1").size(), "the operator's snapshot, and that of the first attempt");
                echo.assertFilled("vm1@" + echo.names("vm1").getLast(), 7, 7);

                Files.writeString(directory.resolve("key2"), "f".repeat(64));
                assertFails(
                        backup(fresh, "echo", "schedule set --all --every 300d --keep-last 1 " + repo + "2"), "key");
                assertEquals(List.of(), echo.client().status().schedules());

                int before = increments(vm1).size();
                backup(fresh, "echo", "schedule set vm1 --every 300d --keep-last 1 " + repo)
                        .expectSuccess();
                await().atMost(TIMEOUT)
                        .until(() -> echo.client()
                                        .status()
                                        .schedules()
                                        .getFirst()
                                        .runs()
                                        .getFirst()
                                        .lastSuccess()
                                != null);
                assertEquals(before + 1, increments(vm1).size(), "the old cluster's backups are kept");
                backup(fresh, "echo", "schedule verify vm1").expectSuccess();
                awaitVerificationMetrics(fresh.monitor("echo")::execute);
            }
        }
    }

    private static void awaitVerificationMetrics(Queries monitor) throws IOException {
        try (MetricsServer http = new MetricsServer(new Address.Tcp("127.0.0.1", 0), monitor, false)) {
            String url = "http://127.0.0.1:%d/metrics".formatted(http.address().getPort());
            await().atMost(Lockstep.RUN_LIMIT).untilAsserted(() -> {
                String metrics = Peer.run("curl", "-fsS", "--noproxy", "*", url)
                        .expectSuccess()
                        .output();
                for (String name : List.of("age_seconds", "failed", "pending")) {
                    assertTrue(metrics.contains("lockstep_cluster_schedule_verification_" + name + "{"), name);
                }
            });
        }
    }

    /// Ends a restore of `vm1` just before its first write, and checks that nothing can use the volume.
    private void interruptRestore(TestCluster cluster, Location location) throws Exception {
        TestSnapshots echo = TestSnapshots.on(cluster, "echo");
        try (Repository repository =
                Repository.open(location, Repository.Access.READ, new EncryptionKey(directory.resolve("key")))) {
            Manifest.Backup first = repository.manifest().backups().getFirst();
            ClusterRestore restore =
                    new ClusterRestore(echo.client(), Network.of(PairTls.NONE), repository, first, true, message -> {
                        if (message.startsWith("restoring")) {
                            throw new CancellationException();
                        }
                    });
            assertThrows(
                    CancellationException.class,
                    () -> restore.volume(first.disks().getFirst(), "vm1"));
        }
        String refusal = "the volume vm1 may be partly overwritten";
        for (String host : List.of("echo", "foxtrot")) {
            assertRejected(
                    refusal, () -> TestSnapshots.on(cluster, host).open("vm1").close());
        }
        assertRejected(refusal, () -> echo.create("vm1@partial"));
        String xml = """
                <domain type='qemu'><name>g</name><uuid>6f1d3b0a-52c4-4e0b-9a57-0c1d2e3f4a5b</uuid>
                <memory unit='KiB'>2048</memory><devices><disk type='network' device='disk'>
                <driver name='qemu' type='raw'/><target dev='vda' bus='virtio'/>
                <source protocol='nbd' name='vm1'><host transport='unix' socket='%s'/></source>
                </disk></devices></domain>""".formatted(((Address.Unix) echo.export()).path());
        var _ = echo.client().call(GuestCalls.CREATE, new GuestCalls.Create("g", xml, false, 30, false, 0));
        assertRejected(refusal, () -> echo.client().call(GuestCalls.START, new GuestCalls.Start("g", false, 0)));
        var _ = echo.client().call(GuestCalls.REMOVE, new GuestCalls.Remove("g", false, TIMEOUT.toSeconds()));
    }

    @Test
    void a_missing_repository_needs_attention_and_a_damaged_backup_overwrites_nothing() throws Exception {
        Path repository = directory.resolve("repo");
        try (TestCluster cluster = new TestCluster(directory, "alpha", "bravo")) {
            TestSnapshots alpha = TestSnapshots.on(cluster, "alpha");
            VolumeStatus _ = alpha.client().create("vm1", 4L * MIB, 2);
            alpha.fill("vm1", 1);
            backup(cluster, "alpha", "schedule set vm1 --repo @/repo --compress --every 300d --keep-last 1")
                    .expectSuccess();
            alpha.fill("vm1", 2, 3);
            backup(cluster, "bravo", "schedule run vm1").expectSuccess();
            Location vm1 = Location.parse(repository + "/volumes/vm1", null);
            assertEquals(List.of(false), increments(vm1));

            Path away = Files.move(repository, directory.resolve("unmounted"));
            assertFails(backup(cluster, "alpha", "schedule run vm1"), "mount its file system");
            cluster.awaitAttention("bravo", "the scheduled backup of the volume 'vm1' has failed");
            assertFalse(Files.exists(repository));
            Files.move(away, repository);
            cluster.awaitHealthy("bravo");

            var _ = alpha.client()
                    .call(ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.BACKUP, "vm1", null));
            await().atMost(TIMEOUT).until(() -> alpha.list("vm1").isEmpty());
            assertRejected(
                    "no schedule covers it",
                    () -> alpha.client()
                            .call(
                                    ScheduleCalls.RUN,
                                    new ScheduleCalls.Selection(Schedule.BACKUP, null, null).run(false)));

            backup(cluster, "bravo", "restore --repo @/repo/volumes/vm1 --volume copy")
                    .expectSuccess();
            alpha.assertFilled("copy", 2, 3, 0);
            Path image = Path.of(
                    vm1.describe(Repository.readManifest(vm1).heads().getFirst().file()));
            byte[] bytes = Files.readAllBytes(image);
            bytes[bytes.length / 2] ^= 1;
            Files.write(image, bytes);
            alpha.fill("vm1", 9);
            assertFails(
                    backup(cluster, "alpha", "restore --repo @/repo --volume vm1 --force"),
                    image.getFileName().toString());
            alpha.assertFilled("vm1", 9, 3);
            assertEquals(List.of(), alpha.list("vm1"));
        }
    }
}
