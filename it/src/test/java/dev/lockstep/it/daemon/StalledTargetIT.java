package dev.lockstep.it.daemon;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Pending;
import dev.lockstep.block.SoakSource;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.pair.Pair;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.Deque;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Stalls the targets of jobs, with a frozen file system or a stopped NBD server, and checks that the guest, a
/// cancellation, a switchover and a shutdown do not wait for them. The targets stay stalled until a test has ended.
@NeedsRoot
class StalledTargetIT {
    private static final int SIZE = 4 << 20;
    private static final Duration LIMIT = Duration.ofMinutes(1);
    private static final String BACKUP = "blockdev-backup";
    private static final String MIRROR = "blockdev-mirror";

    @TempDir
    Path directory;

    private final Deque<AutoCloseable> cleanUp = new ArrayDeque<>();
    private Runnable stall = () -> {};

    /// The kinds of storage that stall.
    enum Storage {
        FILE,
        NBD
    }

    @AfterEach
    void releaseAll() throws Exception {
        for (AutoCloseable step : cleanUp) {
            step.close();
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"FILE"})
    @SoakSource({"NBD"})
    void a_backup_fails_and_a_cancelled_mirror_ends_and_the_guest_continues(Storage storage) throws Exception {
        List<String> targets = createTargets(storage, "backup", "mirror");
        Lockstep server = serve();
        Monitor monitor = monitor("mon");
        targets.forEach(target -> monitor.execute("blockdev-add", target));
        String disk = monitor.execute("query-block-exports", "{}")
                .findPath("node-name")
                .asString();
        startReadyMirror(monitor, disk);
        stall.run();
        // A server that hangs cannot show that its export is blank.
        startJob(monitor, BACKUP, "backup", disk, "'cbw-timeout': 1, 'force': " + (storage == Storage.NBD));
        RemoteDevice guest = connect(server);
        Pending write = write(guest);
        // The write has passed the backup's filter when the disk has it, and then waits for the mirror.
        await().atMost(LIMIT).untilAsserted(() -> assertEquals(2, Files.readAllBytes(directory.resolve("disk"))[0]));
        JsonNode cancelled = monitor.attempt("job-cancel", "{\"id\": \"mirror\"}");
        assertTrue(cancelled.has("return"), () -> cancelled + " " + monitor.execute("query-jobs", "{}") + server);
        write.await();
        assertTrue(awaitEnd(monitor, "backup").contains("check the target's storage"));
        assertEquals("Operation canceled", awaitEnd(monitor, "mirror"));
        write(guest).await();
        await().atMost(LIMIT).until(() -> !hasJobFilter(monitor));
        if (storage == Storage.NBD) {
            await().atMost(LIMIT)
                    .until(() -> monitor.attempt("blockdev-del", "{\"node-name\": \"backup\"}")
                            .has("return"));
        } else {
            String again = "{\"job-id\": \"again\", \"device\": \"%s\", \"target\": \"backup\", \"sync\": \"full\"}"
                    .formatted(disk);
            assertTrue(monitor.executeFailing(BACKUP, again).toString().contains("has not completed"));
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"NBD"})
    @SoakSource({"FILE"})
    void a_shutdown_completes_the_write_that_waits_and_closes_the_disk(Storage storage) throws Exception {
        List<String> targets = createTargets(storage, "backup");
        Lockstep server = serve();
        Monitor monitor = monitor("mon");
        monitor.execute("blockdev-add", targets.getFirst());
        String disk = monitor.execute("query-block-exports", "{}")
                .findPath("node-name")
                .asString();
        stall.run();
        startJob(monitor, BACKUP, "backup", disk, "'cbw-timeout': 0, 'force': " + (storage == Storage.NBD));
        Pending write = waitingWrite(connect(server));
        server.signal("TERM");
        write.await();
        // The kernel keeps a process until its write to a frozen file system returns.
        await().atMost(LIMIT).untilAsserted(() -> Guest.run(directory + "/disk", "read -P 2 0 4k"));
        if (storage == Storage.NBD) {
            assertEquals(0, server.await(), server::toString);
        }
    }

    @Test
    void a_switchover_fails_the_backup_and_the_write_that_waited_completes() throws Exception {
        List<String> targets = createTargets(Storage.FILE, "backup");
        Lockstep primary = node("a", "b");
        Lockstep _ = node("b", "a");
        Tool.succeed("colo", "failover", "--force", "--monitor", socket("a.mon"));
        Pair.awaitState(socket("a.mon"), "running");
        Monitor monitor = monitor("a.mon");
        monitor.execute("blockdev-add", targets.getFirst());
        stall.run();
        startJob(monitor, BACKUP, "backup", "vm", "'cbw-timeout': 0");
        Pending write = waitingWrite(connect(primary));
        Tool.succeed("colo", "switchover", "--monitor", socket("a.mon"));
        write.await();
        assertEquals(2, Files.readAllBytes(directory.resolve("b"))[0]);
        assertFalse(awaitEnd(monitor, "backup").isEmpty());
        Pair.awaitState(socket("a.mon"), "running");
    }

    /// Returns the `blockdev-add` arguments of targets with these node names, and sets [#stall].
    private List<String> createTargets(Storage storage, String... names) throws IOException {
        Path mount = Files.createDirectory(directory.resolve("mount"));
        if (storage == Storage.FILE) {
            run("mkfs.ext4 -q DIR/fs 64M");
            run("mount -o loop DIR/fs DIR/mount");
            cleanUp.push(() -> run("umount -l DIR/mount"));
            stall = () -> {
                run("fsfreeze -f DIR/mount");
                cleanUp.push(() -> run("fsfreeze -u DIR/mount"));
            };
        }
        for (String name : names) {
            Files.write(mount.resolve(name), new byte[SIZE]);
        }
        if (storage == Storage.NBD) {
            Process server = Peer.start(
                    directory.resolve("log"), words("nbdkit -f -U DIR/target -P DIR/pid file dir=DIR/mount"));
            cleanUp.push(() -> server.destroyForcibly().waitFor());
            await().atMost(LIMIT).until(() -> Files.exists(directory.resolve("pid")));
            stall = () -> run("kill -STOP " + server.pid());
        }
        String options = storage == Storage.FILE
                ? "{'node-name': '%1$s', 'driver': 'file', 'filename': '%2$s/mount/%1$s'}"
                : "{'node-name': '%1$s', 'driver': 'nbd', 'export': '%1$s', 'server': {'type': 'unix', 'path': '%2$s/target'}}";
        return Stream.of(names)
                .map(name -> options.formatted(name, directory).replace('\'', '"'))
                .toList();
    }

    private Lockstep serve() throws IOException {
        return start("disk", "nbd -t -f raw -k DIR/sock --monitor unix:DIR/mon DIR/disk");
    }

    private Lockstep node(String name, String peer) throws IOException {
        return start(
                name,
                ("colo node --name vm -f raw --mode sync --heartbeat-timeout 30 --disk DIR/%1$s --export unix:DIR/%1$s.sock"
                                + " --listen unix:DIR/%1$s.link --monitor unix:DIR/%1$s.mon --peer unix:DIR/%2$s.link"
                                + " --peer-monitor unix:DIR/%2$s.mon")
                        .formatted(name, peer));
    }

    private Lockstep start(String disk, String command) throws IOException {
        byte[] ones = new byte[SIZE];
        Arrays.fill(ones, (byte) 1);
        Files.write(directory.resolve(disk), ones);
        Lockstep server = Lockstep.start(words(command));
        cleanUp.push(server);
        return server;
    }

    private Monitor monitor(String name) {
        Monitor monitor = new Monitor(socket(name));
        cleanUp.push(monitor);
        return monitor;
    }

    private RemoteDevice connect(Lockstep server) throws IOException {
        RemoteDevice guest = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(server.uri())));
        cleanUp.push(() -> guest.abort(new BlockException(BlockException.Kind.GONE, "the test has ended")));
        return guest;
    }

    private static Pending write(RemoteDevice guest) throws IOException {
        byte[] twos = new byte[4096];
        Arrays.fill(twos, (byte) 2);
        return guest.startWrite(0, ByteBuffer.wrap(twos), WriteFlag.NONE);
    }

    /// Starts a write, and returns when the server has received it: it has answered a later read.
    private static Pending waitingWrite(RemoteDevice guest) throws IOException {
        Pending write = write(guest);
        guest.read(SIZE - 512, ByteBuffer.allocate(512));
        return write;
    }

    private static void startReadyMirror(Monitor monitor, String disk) {
        startJob(monitor, MIRROR, "mirror", disk, "'copy-mode': 'write-blocking'");
        await().atMost(LIMIT)
                .until(() -> monitor.execute("query-block-jobs", "{}")
                        .findPath("actively-synced")
                        .asBoolean());
    }

    /// Starts a job that has the name of its target.
    private static void startJob(Monitor monitor, String command, String target, String disk, String more) {
        String arguments =
                "{'job-id': '%1$s', 'target': '%1$s', 'device': '%2$s', 'sync': 'full', 'auto-dismiss': false, %3$s}"
                        .formatted(target, disk, more);
        monitor.execute(command, arguments.replace('\'', '"'));
    }

    /// Returns the error with which a job has concluded.
    private static String awaitEnd(Monitor monitor, String id) {
        return await().atMost(LIMIT)
                .until(
                        () -> monitor.execute("query-jobs", "{}")
                                .valueStream()
                                .filter(job -> job.path("id").asString().equals(id))
                                .findFirst()
                                .orElseThrow(),
                        (JsonNode job) -> job.path("status").asString().equals("concluded"))
                .path("error")
                .asString();
    }

    private static boolean hasJobFilter(Monitor monitor) {
        List<String> drivers = monitor.execute("query-named-block-nodes", "{}").findValuesAsString("drv");
        return drivers.contains("mirror_top") || drivers.contains("copy-before-write");
    }

    private String socket(String name) {
        return "unix:" + directory.resolve(name);
    }

    private void run(String command) {
        Peer.run(words(command)).expectSuccess();
    }

    private String[] words(String command) {
        return command.replace("DIR", directory.toString()).split(" ");
    }
}
