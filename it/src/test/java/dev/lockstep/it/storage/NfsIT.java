package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.KernelGuest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HexFormat;
import java.util.List;
import java.util.stream.Stream;
import org.awaitility.core.ConditionFactory;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A quorum and a backup repository on Linux's NFS client and server, and a quorum on md and LVM.
///
/// One daemon runs in an emulated guest for all tests, because a JVM starts slowly there. Its clients run on the host.
@NeedsRoot
@SoakOnly
@Isolated
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class NfsIT {
    private static final Duration LIMIT = Duration.ofMinutes(5);
    private static final int STEP_BYTES = 256 << 10;
    private static final int SIZE = 8 * STEP_BYTES;

    /// A mount and its own server.
    enum Mount {
        HARD_3("3 hard,timeo=50"),
        HARD_4("4.2 hard,timeo=50"),
        SOFT_3("3 soft,timeo=30,retrans=1"),
        SOFT_4("4.1 soft,timeo=30,retrans=1");

        private final String options;

        Mount(String options) {
            this.options = options;
        }

        int number() {
            return List.of(values()).indexOf(this) + 1;
        }

        String onClient(String name) {
            return "/run/mnt/%d/%s".formatted(number(), name);
        }

        String onServer(String name) {
            return "/run/srv/%d/%s".formatted(number(), name);
        }
    }

    private final int monitorPort = Ports.free();
    private final int nbdPort = Ports.free();
    private KernelGuest guest;
    private QmpClient monitor;
    private int tests;

    // These fields describe the quorum of one test. Its first child receives the faults.
    private String image;
    private String quorum;
    private List<String> copies;
    private byte[] expected;

    @BeforeAll
    void boot() {
        Debian13.program("qemu-system-x86_64");
        Peer.run(new ProcessBuilder(Debian13.RIGS.resolve("nfs-root").toString()), LIMIT)
                .expectSuccess();
        guest = KernelGuest.bootRig("nfs-guest", LIMIT.multipliedBy(3), "" + monitorPort, "" + nbdPort);
        for (Mount mount : Mount.values()) {
            server(mount, "create");
            server(mount, "mount " + mount.options);
        }
        // Only the host's loopback address leads to the guest, so the monitor needs no TLS.
        guest.run("""
                export JAVA_HOME='%s' LOCKSTEP_JAVA_OPTS='-XX:TieredStopAtLevel=1 -XX:ActiveProcessorCount=2'
                '%s/lockstep' daemon --insecure --pidfile pid --nbd-server addr.type=inet,addr.host=10.0.2.15,addr.port=%d \
                  --chardev socket,host=10.0.2.15,port=%d,server=on,wait=off,id=host --monitor chardev=host \
                  --chardev socket,path=/run/qmp,server=on,wait=off,id=guest --monitor chardev=guest >>log 2>&1 &
                while [ ! -e pid ] && kill -0 $!; do sleep 2; done; cat log pid""".formatted(System.getProperty("java.home"), Lockstep.ROOT, nbdPort, monitorPort));
        eventually()
                .ignoreExceptions()
                .untilAsserted(() -> monitor = QmpClient.connect(
                        new Address.Tcp("127.0.0.1", monitorPort), LIMIT, new QmpClient.Listener() {}));
    }

    @AfterAll
    void powerOff() {
        try (var _ = guest;
                var _ = monitor) {
            // The guest keeps nothing.
        }
    }

    @AfterEach
    void stop() throws Exception {
        System.out.println(guest.run("cat log; : >log"));
        execute("block-export-del", "{'id': 'e', 'mode': 'hard'}");
        eventually().until(() -> execute("query-block-exports", "{}").isEmpty());
        execute("blockdev-del", "{'node-name': 'q'}");
    }

    private static ConditionFactory eventually() {
        return await().atMost(LIMIT).pollDelay(Duration.ZERO).pollInterval(Duration.ofSeconds(1));
    }

    private void server(Mount mount, String command) {
        guest.run("nfs-server %d %s".formatted(mount.number(), command));
    }

    private JsonNode execute(String command, String arguments) throws Exception {
        return monitor.execute(command, (ObjectNode) Json.parse(arguments.replace('\'', '"')), LIMIT);
    }

    /// Serves new files on three servers.
    private void create(Mount first, int timeoutSeconds) throws Exception {
        create(first, "'io-timeout': " + timeoutSeconds);
    }

    private void create(Mount first, String options) throws Exception {
        image = "disk" + ++tests;
        List<Mount> mounts = Stream.concat(Stream.of(first), Arrays.stream(Mount.values()))
                .distinct()
                .limit(3)
                .toList();
        List<String> files = mounts.stream().map(it -> it.onClient(image)).toList();
        copies = mounts.stream().map(it -> it.onServer(image)).toList();
        describe(options, "file", files);
        guest.run("truncate -s %d %s".formatted(SIZE, String.join(" ", files)));
        expected = new byte[SIZE];
        start();
        write(0, 1);
        awaitInSync();
    }

    private void describe(String options, String driver, List<String> files) {
        quorum =
                "{'driver': 'quorum', 'node-name': 'q', 'vote-threshold': 2, 'cache': {'direct': true}, %s, 'children': %s}"
                        .formatted(
                                options,
                                files.stream()
                                        .map(it -> "{'driver': '%s', 'filename': '%s'}".formatted(driver, it))
                                        .toList());
    }

    private void start() throws Exception {
        execute("blockdev-add", quorum);
        execute("block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'q', 'writable': true}");
    }

    private void io(String command, int step, int value) {
        Tool.succeed(
                "io",
                "-f",
                "raw",
                "-c",
                "%s -P %d %d %d".formatted(command, value, step * STEP_BYTES, STEP_BYTES),
                "nbd://127.0.0.1:%d/q".formatted(nbdPort));
    }

    /// Writes durably, and reads the data back.
    private void write(int step, int value) {
        io("write", step, value);
        Arrays.fill(expected, step * STEP_BYTES, (step + 1) * STEP_BYTES, (byte) value);
        io("read", step, value);
    }

    private void replace(Mount old, Mount next) {
        Tool.succeed(
                "quorum",
                "replace",
                "--monitor",
                "127.0.0.1:" + monitorPort,
                old.onClient(image),
                next.onClient(image));
    }

    private JsonNode firstChild() throws Exception {
        return execute("query-quorum", "{}").path(0);
    }

    private void assertReported(String cause) throws Exception {
        assertNotEquals("in-sync", firstChild().path("state").asString());
        String log = guest.run("cat log");
        assertTrue(log.contains(cause), log);
    }

    /// Waits for a healthy status, and then checks the files on the servers.
    private void awaitInSync() throws Exception {
        eventually().untilAsserted(() -> {
            JsonNode status = execute("quorum-status", "{}").path(0);
            assertTrue(status.path("healthy").asBoolean(), status::toString);
        });
        assertContents(copies);
    }

    private void assertContents(List<String> files) throws Exception {
        String digest =
                HexFormat.of().formatHex(MessageDigest.getInstance("MD5").digest(expected));
        String found = guest.run(
                "for file in %s; do head -c %d $file | md5sum; done".formatted(String.join(" ", files), SIZE));
        assertEquals(
                Collections.nCopies(files.size(), digest + "  -"), found.lines().toList());
    }

    @ParameterizedTest
    @EnumSource(names = {"HARD_3", "HARD_4"})
    void a_flipped_bit_is_repaired(Mount mount) throws Exception {
        // By default, a read would avoid the damaged child if that is slow.
        create(mount, "'read-pattern': 'quorum', 'io-timeout': 60");
        guest.run("printf '\\3' | dd of=%s bs=1 seek=5000 conv=notrunc".formatted(mount.onServer(image)));

        io("read", 0, 1);

        awaitInSync();
        assertEquals(512, firstChild().path("repaired-bytes").asLong());
        stop();
        start();
        assertEquals("in-sync", firstChild().path("state").asString());
    }

    @ParameterizedTest
    @EnumSource(names = {"HARD_3", "HARD_4"})
    void the_disk_serves_while_a_server_restarts(Mount mount) throws Exception {
        create(mount, 10);
        server(mount, "stop");
        try {
            write(1, 2);
            write(1, 3);
            assertEquals("offline", firstChild().path("state").asString());
        } finally {
            server(mount, "start");
        }
        awaitInSync();
    }

    @ParameterizedTest
    @EnumSource(names = {"HARD_3", "HARD_4"})
    void a_full_server_receives_the_missed_writes_once_it_has_space(Mount mount) throws Exception {
        create(mount, 60);
        guest.run("! fallocate -l 64M %1$s && ! cat /dev/zero >>%1$s".formatted(mount.onServer("filler")));
        try {
            write(1, 2);
            assertReported("No space left");
        } finally {
            guest.run("rm " + mount.onServer("filler"));
        }
        awaitInSync();
    }

    @ParameterizedTest
    @EnumSource(names = {"SOFT_3", "SOFT_4"})
    void the_errors_of_a_soft_mount_do_not_reach_the_client(Mount mount) throws Exception {
        create(mount, 60);
        server(mount, "stop");
        try {
            write(1, 2);
            assertReported(mount.onClient(image) + ": write of");
        } finally {
            server(mount, "start");
        }
        awaitInSync();
    }

    @ParameterizedTest
    @EnumSource(names = {"HARD_3", "HARD_4"})
    void the_quorum_starts_without_a_silent_server_whose_child_is_then_replaced(Mount mount) throws Exception {
        create(mount, 10);
        stop();
        server(mount, "silence");
        try {
            start();
            write(1, 2);
            assertEquals("offline", firstChild().path("state").asString());
            replace(mount, Mount.SOFT_4);
            copies = List.of(Mount.SOFT_4.onServer(image), copies.get(1), copies.get(2));
            awaitInSync();
        } finally {
            server(mount, "resume");
            guest.run("touch " + mount.onClient("reconnected"));
        }
    }

    @ParameterizedTest
    @EnumSource(names = {"HARD_3", "HARD_4"})
    void a_child_with_a_stale_handle_returns_with_its_export(Mount mount) throws Exception {
        create(mount, 60);
        server(mount, "export 7");
        try {
            write(1, 2);
            assertReported("Stale file handle");
        } finally {
            server(mount, "export 0");
        }
        awaitInSync();
    }

    @ParameterizedTest
    @EnumSource(names = {"HARD_3", "HARD_4"})
    void a_file_that_is_deleted_on_the_server_is_reported_and_replaced(Mount mount) throws Exception {
        create(mount, 60);
        guest.run("rm %1$s %1$s.quorum".formatted(mount.onServer(image)));

        write(1, 2);

        eventually()
                .untilAsserted(() ->
                        assertNotEquals("in-sync", firstChild().path("state").asString()));
        replace(mount, mount);
        awaitInSync();
    }

    @Test
    @Timeout(1200)
    void a_repository_keeps_backups_that_restore() throws Exception {
        create(Mount.HARD_3, 60);
        List<String> commands = new ArrayList<>();
        List<Mount> mounts = List.of(Mount.HARD_3, Mount.HARD_4);
        for (Mount mount : mounts) {
            String repository = " --repo " + mount.onClient("backups");
            commands.addAll(List.of(
                    "io -f raw -c write\t-P\t9\t0\t4k nbd://10.0.2.15:%d/q".formatted(nbdPort),
                    "backup run --monitor unix:/run/qmp" + repository,
                    "io -f raw -c write\t-P\t7\t0\t4k nbd://10.0.2.15:%d/q".formatted(nbdPort),
                    "backup run --monitor unix:/run/qmp" + repository,
                    "backup prune --keep-last 1 --compact" + repository,
                    "backup verify" + repository,
                    "backup restore" + repository + " " + mount.onClient("restored.raw")));
        }

        String output = guest.run(Tool.script(commands));

        assertEquals(commands.size(), Tool.successes(output), output);
        assertEquals(
                mounts.size(),
                output.lines().filter(it -> it.contains("incremental")).count(),
                output);
        Arrays.fill(expected, 0, 4096, (byte) 7);
        assertContents(mounts.stream().map(it -> it.onServer("restored.raw")).toList());
    }

    @Test
    void an_array_a_logical_volume_and_a_partition_are_recognised_under_other_names() throws Exception {
        guest.run("""
                export DM_DISABLE_UDEV=1 MDADM_NO_UDEV=1
                cd /run/srv/4 && truncate -s 8M md lvm disk && md=$(losetup -f --show md) && lvm=$(losetup -f --show lvm) &&
                echo ,2M | sfdisk -q disk && disk=$(losetup -fP --show disk) && cd /run &&
                mdadm -CR /dev/md0 -l 1 -n 2 -e 1.2 -z 2M $md missing && vgcreate -s 1M vg $lvm && lvcreate -Zn -L 2M -n lv vg &&
                ln -s /dev/md0 x && ln -s /dev/vg/lv y && ln -s ${disk}p1 z""");
        copies = List.of("/run/x", "/run/y", "/run/z");
        describe("'state': '/run/state', 'io-timeout': 60", "host_device", copies);
        expected = new byte[SIZE];
        start();
        write(0, 1);
        stop();
        guest.run("mdadm -S /dev/md0 && rm x");
        start();
        write(1, 2);
        stop();
        String identities =
                "grep -aoE 'device (md [-0-9a-f]+|LVM-\\w+|loop on [ -~]* from sector 2048)' state | sort -u";
        String recorded = guest.run(identities);

        guest.run("""
                mdadm -AR /dev/md7 $md && lvrename vg lv other && rm y z &&
                ln -s $(losetup -fP --show srv/4/disk)p1 x && ln -s /dev/md7 y && ln -s /dev/vg/other z""");
        start();

        assertEquals(3, recorded.lines().count(), recorded);
        assertEquals(recorded, guest.run(identities));
        io("read", 1, 2);
        awaitInSync();
        assertEquals(
                List.of("0", "" + STEP_BYTES, "0"),
                execute("query-quorum", "{}").findValuesAsString("repaired-bytes"));
    }
}
