package dev.lockstep.it.backup;

import static dev.lockstep.it.cluster.TestSnapshots.MIB;
import static dev.lockstep.it.cluster.TestSnapshots.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// `backup restore --all` into a new cluster. The hosts have no libvirt, so the guests' start is left to
/// `ClusterSystemIT` and the simulation.
@NeedsPeers
class SiteRestoreIT {
    private static final Guide GUIDE = Guide.read("cluster-backup");
    private static final String GUIDE_DIRECTORY = "/var/lib/lockstep/backups";
    private static final String GUIDE_BUCKET = "s3://backups/site1";
    private static final String RESTORE = "backup restore --all --repo @/repo";

    @TempDir
    Path directory;

    private TestCluster cluster(String name) throws Exception {
        TestCluster cluster = new TestCluster(Files.createDirectories(directory.resolve(name)));
        for (String host : List.of("alpha", "bravo")) {
            // The key determines the cluster's ID.
            cluster.join(cluster.configure(host, 0, name, cluster.etcd.arbiterOptions()));
        }
        return cluster;
    }

    /// Returns the words of a command for `alpha`. `@` stands for the test's directory.
    private String[] words(TestCluster cluster, String command) {
        return "%s --monitor %s"
                .formatted(
                        command.replace("@", directory.toString()),
                        cluster.config("alpha").control())
                .split(" +");
    }

    private Peer.Result run(TestCluster cluster, String command) {
        return Tool.run(words(cluster, command));
    }

    private static TestSnapshots create(TestCluster cluster, String volume, int... values) throws Exception {
        TestSnapshots alpha = TestSnapshots.on(cluster, "alpha");
        VolumeStatus _ = alpha.client().create(volume, (values.length + 1L) * MIB, 2);
        alpha.fill(volume, values);
        return alpha;
    }

    private static void addGuest(TestCluster cluster) throws Exception {
        String disk = """
                <disk type='network' device='disk'><driver name='qemu' type='raw'/><target dev='%1$s' bus='virtio'/>
                <source protocol='nbd' name='vm1-%1$s'><host transport='unix' socket='%2$s'/></source></disk>""";
        Path socket = ((Address.Unix) cluster.config("alpha").export()).path();
        String xml = """
                <domain type='qemu'><name>vm1</name><uuid>6f1d3b0a-52c4-4e0b-9a57-0c1d2e3f4a5b</uuid>
                <memory unit='KiB'>2048</memory><devices>%s%s</devices></domain>""".formatted(disk.formatted("vda", socket), disk.formatted("vdb", socket));
        var _ = cluster.on("alpha").call(GuestCalls.CREATE, new GuestCalls.Create("vm1", xml, false, 30, false, 0));
    }

    private void schedule(TestCluster cluster) throws Exception {
        run(cluster, "backup schedule set --all --every 300d --keep-last 9 --repo @/repo")
                .expectSuccess();
        awaitBackups(cluster);
    }

    private static void awaitBackups(TestCluster cluster) {
        await().atMost(TIMEOUT)
                .until(() -> cluster.on("alpha").status().schedules().getFirst().runs().stream()
                        .allMatch(it -> it.lastSuccess() != null));
    }

    /// Returns the ID of each volume, by its name.
    private static Map<String, String> volumes(TestCluster cluster) throws Exception {
        return cluster.on("alpha").status().volumes().stream()
                .collect(Collectors.toMap(VolumeStatus::name, VolumeStatus::id));
    }

    private static void assertContains(String text, String... parts) {
        for (String part : parts) {
            assertTrue(text.contains(part), () -> part + " is missing in:\n" + text);
        }
    }

    private static void assertFails(Peer.Result result, String... causes) {
        assertEquals(1, result.exit(), result::toString);
        assertContains(result.errors(), causes);
    }

    @Test
    void the_guide_restores_a_site_from_a_directory() throws Exception {
        followGuide(GUIDE_DIRECTORY, Map.of(), "");
    }

    @Test
    void the_guide_restores_a_site_from_s3() throws Exception {
        try (S3Server server = new S3Server(Files.createDirectory(directory.resolve("s3")))) {
            Map<String, String> environment = new HashMap<>(server.environment());
            String export = GUIDE.get("export AWS_")
                    .replace("=KEY_ID", "=" + environment.remove("AWS_ACCESS_KEY_ID"))
                    .replace("=SECRET", "=" + environment.remove("AWS_SECRET_ACCESS_KEY"))
                    .replace("=https://s3.example.com", "=" + environment.remove("AWS_ENDPOINT_URL"));
            assertTrue(export.contains("AWS_ENDPOINT_URL=https://127.0.0.1:"), export);
            followGuide(GUIDE_BUCKET, environment, export);
        }
    }

    /// Pastes commands into a shell on `alpha`.
    private Peer.Result paste(TestCluster cluster, Map<String, String> environment, String commands) {
        String script = "lockstep() { '%s/lockstep' \"$@\" --monitor '%s'; }\n%s"
                .formatted(
                        Lockstep.ROOT,
                        cluster.config("alpha").control(),
                        commands.replace(GUIDE_DIRECTORY, directory + "/repo"));
        ProcessBuilder shell = new ProcessBuilder("sh", "-euc", script).directory(directory.toFile());
        shell.environment().putAll(environment);
        shell.environment().put("LOCKSTEP_NO_BUILD", "1");
        return Peer.run(shell, TIMEOUT);
    }

    private void followGuide(String location, Map<String, String> environment, String export) throws Exception {
        String schedule =
                export + "\n" + GUIDE.get("lockstep backup schedule set --all").replace(GUIDE_DIRECTORY, location);
        String restore = export + "\n" + GUIDE.get("lockstep backup restore --all --repo " + location);
        try (TestCluster old = cluster("old")) {
            create(old, "vm1-vda", 1, 2);
            create(old, "vm1-vdb", 3);
            var _ = create(old, "data", 4)
                    .client()
                    .call(VolumeCalls.SET, new VolumeCalls.Settings("data", null, 500L, null));
            addGuest(old);
            run(old, "cluster set --replace-after 1800").expectSuccess();
            paste(old, environment, GUIDE.get("openssl rand") + "\n" + schedule).expectSuccess();
            awaitBackups(old);
        }
        try (TestCluster fresh = cluster("new")) {
            assertFails(paste(fresh, environment, restore.replace(" --key-file backup.key", "")), "pass --key-file");
            assertContains(
                    paste(fresh, environment, restore.strip() + " --dry-run")
                            .expectSuccess()
                            .output(),
                    "guests/vm1: to restore from",
                    "--replace-after 1800",
                    "nothing is changed");
            assertEquals(Map.of(), volumes(fresh));
            assertEquals(600, fresh.on("alpha").status().replaceAfterSeconds());

            String output = paste(fresh, environment, restore).expectSuccess().output();
            assertEquals(
                    shape(GUIDE.get("guests/vm1: to restore").replace(GUIDE_DIRECTORY, location)),
                    shape(output.replace(directory + "/repo", GUIDE_DIRECTORY)
                            .replace("--time-zone " + ZoneId.systemDefault(), "--time-zone UTC")),
                    output);
            assertEquals(1800, fresh.on("alpha").status().replaceAfterSeconds());
            TestSnapshots bravo = TestSnapshots.on(fresh, "bravo");
            bravo.assertFilled("data", 4, 0);
            assertEquals(500, bravo.client().volume("data").limits().iops());
            TestSnapshots.on(fresh, "alpha").assertFilled("vm1-vda", 1, 2, 0);
            TestSnapshots.on(fresh, "alpha").assertFilled("vm1-vdb", 3, 0);
            assertEquals("vm1", bravo.client().volume("vm1-vdb").guest());
            assertEquals(
                    List.of(true),
                    bravo.client().status().guests().stream()
                            .map(GuestStatus::isStopped)
                            .toList());

            String resume = output.replaceFirst("(?s).*to resume the backups, run `([^`]*)`.*", "$1");
            paste(fresh, environment, export + "\n" + resume.replace("FILE", "backup.key"))
                    .expectSuccess();
            awaitBackups(fresh);
            assertContains(
                    paste(fresh, environment, restore).expectSuccess().output(),
                    "guests/vm1: already restored",
                    "2 of 2 guests and volumes are restored");
        }
    }

    /// Returns the lines of an output without what depends on timing: their order, numbers and percentages.
    private static List<String> shape(String output) {
        return output.lines()
                .filter(it -> !it.endsWith("%"))
                .map(it -> it.replaceAll("\\b[0-9][-0-9.:+TZ]*( [KMGT]iB)?", "N"))
                .sorted()
                .toList();
    }

    @Test
    void a_killed_restore_continues_and_keeps_what_was_complete() throws Exception {
        List<String> names =
                IntStream.rangeClosed(1, 8).mapToObj(it -> "v" + it).toList();
        try (TestCluster old = cluster("old")) {
            for (String name : names) {
                create(old, name, names.indexOf(name) + 1, 20, 21, 22);
            }
            schedule(old);
        }
        try (TestCluster fresh = cluster("new")) {
            Path log = directory.resolve("restore.log");
            Process process = Lockstep.launch(log, words(fresh, RESTORE));
            try {
                await().atMost(TIMEOUT)
                        .pollInterval(Duration.ofMillis(10))
                        .until(() -> Files.readString(log).contains("restored (1 of 8)"));
            } finally {
                Process _ = process.destroyForcibly().onExit().join();
            }
            assertEquals(137, process.exitValue(), Files.readString(log));
            String first = Files.readString(log).replaceFirst("(?s).*volumes/(v.): restored \\(1 of.*", "$1");
            TestSnapshots alpha = TestSnapshots.on(fresh, "alpha");
            alpha.fill(first, 99);
            assertContains(alpha.client().status().attention().toString(), "has not restored volumes/v");

            assertContains(
                    run(fresh, RESTORE).expectSuccess().output(),
                    "volumes/%s: already restored".formatted(first),
                    "to restore from",
                    "8 of 8 guests and volumes are restored");
            for (String name : names) {
                alpha.assertFilled(name, name.equals(first) ? 99 : names.indexOf(name) + 1, 20, 21, 22, 0);
            }
            fresh.awaitHealthy("alpha");
        }
    }

    @Test
    void an_encrypted_disk_becomes_a_volume_only_with_decrypt() throws Exception {
        Files.writeString(directory.resolve("key"), "0123456789abcdef".repeat(4));
        String secret = "--object secret,id=s,file=key";
        String format = "-f qcow2 -o encrypt.format=luks,encrypt.key-secret=s,encrypt.iter-time=1";
        Tool.runIn(
                        directory,
                        "img create %s %s disk.qcow2 1M"
                                .formatted(secret, format)
                                .split(" "))
                .expectSuccess();
        String serve =
                "nbd -t -k @/nbd --monitor unix:@/mon %s --image-opts driver=qcow2,file.filename=@/disk.qcow2,encrypt.key-secret=s"
                        .formatted(secret.replace("=key", "=@/key"));
        try (Lockstep _ =
                Lockstep.start(serve.replace("@", directory.toString()).split(" "))) {
            Tool.runIn(
                            directory,
                            "backup run --repo repo --monitor unix:%s/mon --encrypt --key-file key"
                                    .formatted(directory)
                                    .split(" "))
                    .expectSuccess();
        }
        try (TestCluster fresh = cluster("new")) {
            String restore = "backup restore --repo @/repo --key-file @/key --volume db";
            assertFails(run(fresh, restore), "as plain text. Pass --decrypt");
            assertEquals(Map.of(), volumes(fresh));
            run(fresh, restore + " --decrypt").expectSuccess();
        }
    }

    private Manifest manifest(String repository) throws IOException {
        return Repository.readManifest(Location.parse(directory + "/repo/" + repository, null));
    }

    @Test
    void damage_and_existing_names_fail_only_their_own_restore() throws Exception {
        try (TestCluster old = cluster("old")) {
            for (String name : List.of("damaged", "good", "no-manifest", "taken")) {
                create(old, name, 1, 2);
            }
            schedule(old);
        }
        Path image = directory.resolve("repo/volumes/damaged/"
                + manifest("volumes/damaged").heads().getFirst().file());
        byte[] intact = Files.readAllBytes(image);
        byte[] damaged = intact.clone();
        damaged[damaged.length / 2] ^= 1;
        Files.write(image, damaged);
        Files.delete(directory.resolve("repo/volumes/no-manifest/manifest.json"));

        try (TestCluster fresh = cluster("new")) {
            TestSnapshots alpha = create(fresh, "taken", 7, 8);
            Peer.Result result = run(fresh, RESTORE);
            assertFails(
                    result,
                    "volumes/damaged: cannot restore damaged: " + image.getFileName(),
                    "has no manifest.json",
                    "volumes/taken: the volume taken exists",
                    "cannot restore volumes/damaged, volumes/no-manifest, volumes/taken.");
            assertContains(result.output(), "1 of 4 guests and volumes are restored");
            assertFalse(result.errors().contains("--force"), result.errors());
            assertEquals(
                    List.of("good", "taken"),
                    volumes(fresh).keySet().stream().sorted().toList());
            alpha.assertFilled("good", 1, 2, 0);
            alpha.assertFilled("taken", 7, 8, 0);

            assertContains(
                    alpha.client().status().attention().toString(),
                    "has not restored volumes/damaged, volumes/no-manifest;");
            run(fresh, RESTORE + "/ --cancel").expectSuccess();
            fresh.awaitHealthy("alpha");
            assertFails(run(fresh, RESTORE + " --cancel"), "has no record");

            // A new volume does not inherit the record of a restored one with its name.
            alpha.client().delete("good", false);
            create(fresh, "good", 5);
            Files.write(image, intact);
            String rest = RESTORE + " --exclude volumes/no-manifest --exclude volumes/taken";
            assertFails(run(fresh, rest), "cannot restore volumes/good.");
            alpha.assertFilled("good", 5, 0);
            alpha.assertFilled("damaged", 1, 2, 0);
            run(fresh, rest + " --exclude volumes/good").expectSuccess();

            assertFails(run(fresh, RESTORE + " --exclude good"), "cannot exclude good");
            assertFails(run(fresh, RESTORE + "/missing"), "is not a backup repository");
            assertFails(run(fresh, RESTORE + " --force"), "overwrites nothing");
            assertFails(run(fresh, RESTORE + " --at 1"), "needs a time");
            assertFails(run(fresh, RESTORE + " --volume good"), "pass one of");
            assertFails(run(fresh, rest + " --at 2001-01-01"), "no scheduled backup that matches");
        }
    }

    @Test
    void a_time_selects_the_site_as_it_was_and_a_guests_disks_are_restored_once() throws Exception {
        Instant between;
        try (TestCluster old = cluster("old")) {
            create(old, "vm1-vda", 1);
            create(old, "vm1-vdb", 2);
            TestSnapshots alpha = create(old, "data", 3);
            schedule(old);
            between = Instant.now();
            await().until(() -> Instant.now().isAfter(between.plusSeconds(1)));
            alpha.fill("vm1-vda", 11);
            alpha.fill("data", 13);
            addGuest(old);
            create(old, "later", 14);
            run(old, "backup schedule run --all").expectSuccess();
        }
        assertFalse(manifest("volumes/vm1-vda").backups().isEmpty());
        try (TestCluster past = cluster("past")) {
            assertContains(
                    run(past, RESTORE + " --at " + between).expectSuccess().output(),
                    "guests/vm1: left out",
                    "volumes/later: left out",
                    "3 of 3");
            TestSnapshots alpha = TestSnapshots.on(past, "alpha");
            alpha.assertFilled("vm1-vda", 1);
            alpha.assertFilled("data", 3);
            assertEquals(List.of(), alpha.client().status().guests());

            assertFails(run(past, RESTORE + " --at " + Instant.now()), "cannot restore guests/vm1, volumes/data.");
            // A repetition is not disturbed by the backups that have arrived meanwhile.
            assertContains(
                    run(past, RESTORE + " --exclude guests/vm1").expectSuccess().output(),
                    "warning: volumes/data has a newer backup",
                    "volumes/data: already restored from backup 1");
            alpha.assertFilled("data", 3);
        }
        try (TestCluster fresh = cluster("new")) {
            run(fresh, "backup restore --repo @/repo --volume data").expectSuccess();
            String output = run(fresh, RESTORE).expectSuccess().output();
            assertContains(
                    output, "volumes/vm1-vda: restored with guests/vm1", "volumes/data: already restored", "3 of 3");
            assertEquals(1, output.lines().filter("restoring vm1-vda"::equals).count(), output);
            TestSnapshots alpha = TestSnapshots.on(fresh, "alpha");
            alpha.assertFilled("vm1-vda", 11);
            alpha.assertFilled("data", 13);
            alpha.assertFilled("later", 14);
        }
    }

    @Test
    void the_backups_of_two_clusters_are_not_mixed() throws Exception {
        String first;
        try (TestCluster old = cluster("old")) {
            first = create(old, "one", 1).client().status().id();
            schedule(old);
        }
        try (TestCluster other = cluster("other")) {
            create(other, "two", 2);
            schedule(other);
        }
        try (TestCluster fresh = cluster("new")) {
            assertFails(run(fresh, RESTORE), "--from-cluster", first);
            run(fresh, RESTORE + " --from-cluster " + first).expectSuccess();
            assertEquals(List.of("one"), List.copyOf(volumes(fresh).keySet()));
        }
    }

    @Test
    @NeedsRoot
    void too_little_space_for_all_volumes_together_creates_none() throws Exception {
        int[] data = IntStream.rangeClosed(1, 12).toArray();
        try (TestCluster old = cluster("old")) {
            for (String name : List.of("one", "two", "three")) {
                create(old, name, data);
            }
            schedule(old);
        }
        Path small = Files.createDirectory(directory.resolve("small"));
        try (TestCluster fresh = new TestCluster(small)) {
            List<String> hosts = List.of("alpha", "bravo");
            try {
                for (String host : hosts) {
                    Peer.run(
                                    "mount",
                                    "--mkdir",
                                    "-t",
                                    "tmpfs",
                                    "-o",
                                    "size=24m",
                                    "lockstep-test",
                                    "" + fresh.pool(host))
                            .expectSuccess();
                    fresh.join(fresh.configure(host, 0, "key", fresh.etcd.arbiterOptions()));
                }
                assertFails(run(fresh, RESTORE), "cannot restore all guests and volumes", "MiB", "--exclude");
                assertEquals(Map.of(), volumes(fresh));

                assertContains(
                        run(fresh, RESTORE + " --exclude volumes/three")
                                .expectSuccess()
                                .output(),
                        "space for 1 of the 2 replicas");
                for (String name : List.of("one", "two")) {
                    TestSnapshots.on(fresh, "alpha").assertFilled(name, data);
                    assertEquals(2, fresh.on("alpha").volume(name).replicas());
                }
            } finally {
                hosts.forEach(host -> Peer.run("umount", "--lazy", "" + fresh.pool(host)));
            }
        }
    }
}
