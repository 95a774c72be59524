package dev.lockstep.it.daemon;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakSource;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.History;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.StorageDaemon;
import dev.lockstep.it.Writers;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Tests manual replication as QEMU's documentation describes it, with the `replication` driver on both nodes
/// controlled by monitor commands.
@NeedsPeers
class ReplicationIT {
    private static final int SIZE = 4 << 20;
    private static final long SEED = Seeds.get();

    @TempDir
    private Path directory;

    private Path primaryDirectory;
    private Path secondaryDirectory;

    @BeforeEach
    void makeDisks() throws IOException {
        primaryDirectory = Files.createDirectory(directory.resolve("p"));
        secondaryDirectory = Files.createDirectory(directory.resolve("s"));
        for (Path node : List.of(primaryDirectory, secondaryDirectory)) {
            try (RandomAccessFile disk =
                    new RandomAccessFile(node.resolve("disk.raw").toFile(), "rw")) {
                disk.setLength(SIZE);
            }
        }
        for (String image : List.of("active.qcow2", "hidden.qcow2")) {
            String path = secondaryDirectory.resolve(image).toString();
            Peer.run("qemu-img", "create", "-q", "-f", "qcow2", path, "4M").expectSuccess();
        }
    }

    /// Starts the documented secondary, with a disk that supports fault injection.
    private StorageDaemon startSecondary() throws IOException {
        StorageDaemon daemon = StorageDaemon.start(
                secondaryDirectory,
                StorageDaemon.OURS,
                "--blockdev",
                "driver=file,node-name=file,filename=disk.raw",
                "--blockdev",
                "driver=raw,node-name=parent0,file=file",
                "--blockdev",
                "driver=replication,node-name=childs0,mode=secondary,top-id=colo-disk0,"
                        + "file.driver=qcow2,file.file.driver=file,file.file.filename=active.qcow2,"
                        + "file.backing.driver=qcow2,file.backing.file.driver=file,"
                        + "file.backing.file.filename=hidden.qcow2,file.backing.backing=parent0",
                "--blockdev",
                "driver=quorum,node-name=colo-disk0,read-pattern=fifo,vote-threshold=1,children.0=childs0",
                "--nbd-server",
                "addr.type=unix,addr.path=nbd.sock",
                "--export",
                "type=nbd,id=parent0,node-name=parent0,writable=on",
                "--export",
                "type=nbd,id=guest,node-name=colo-disk0,name=guest,writable=on");
        try (Monitor monitor = daemon.monitor()) {
            monitor.execute("xen-set-replication", "{\"enable\": true, \"primary\": false}");
        }
        return daemon;
    }

    private StorageDaemon startPrimary(String program) throws IOException {
        return StorageDaemon.start(
                primaryDirectory,
                program,
                "--blockdev",
                "driver=file,node-name=file,filename=disk.raw",
                "--blockdev",
                "driver=quorum,node-name=colo-disk0,read-pattern=fifo,vote-threshold=1,children.0=file",
                "--nbd-server",
                "addr.type=unix,addr.path=nbd.sock",
                "--export",
                "type=nbd,id=guest,node-name=colo-disk0,name=guest,writable=on");
    }

    private static String nbd(StorageDaemon server) {
        return """
            "driver": "nbd", "export": "parent0", "server": {"type": "unix", "path": "%s"}\
            """.formatted(server.directory().resolve("nbd.sock"));
    }

    /// Starts replicating the writes of the primary's guest to the secondary.
    private static void join(Monitor primary, StorageDaemon secondary) {
        primary.execute("blockdev-add", """
            {"driver": "replication", "node-name": "replication0", "mode": "primary", "file": {%s}}\
            """.formatted(nbd(secondary)));
        primary.execute("xen-set-replication", "{\"enable\": true, \"primary\": true}");
        addCopy(primary);
    }

    private static void addCopy(Monitor primary) {
        primary.execute("x-blockdev-change", "{\"parent\": \"colo-disk0\", \"node\": \"replication0\"}");
    }

    private static void removeCopy(Monitor primary) {
        primary.execute("x-blockdev-change", "{\"parent\": \"colo-disk0\", \"child\": \"children.1\"}");
    }

    private static JsonNode status(Monitor monitor) {
        return monitor.execute("query-xen-replication-status", "{}");
    }

    private static History.Cut checkpoint(Monitor secondary) {
        long began = System.nanoTime();
        secondary.execute("xen-colo-do-checkpoint", "{}");
        return new History.Cut(began, System.nanoTime());
    }

    private static void awaitWrites(Writers... guests) {
        for (Writers guest : guests) {
            int before = guest.history.size();
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> guest.history.size() > before + 100
                            || !guest.failures().isEmpty());
        }
    }

    private static void failOver(Monitor secondary) {
        secondary.execute("xen-set-replication", "{\"enable\": false, \"primary\": false, \"failover\": true}");
    }

    private static ByteBuffer read(String uri) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)))) {
            ByteBuffer bytes = ByteBuffer.allocate(SIZE);
            disk.read(0, bytes);
            return bytes.flip();
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {StorageDaemon.OURS, "10"})
    @SoakSource({"7.2"})
    void the_secondary_continues_from_the_checkpoint_when_the_primary_is_killed(String primaryProgram)
            throws Exception {
        Random random = new Random(SEED);
        System.out.printf("replication: -Dlockstep.seed=%d%n", SEED);
        long joined = System.nanoTime();
        try (StorageDaemon secondary = startSecondary();
                StorageDaemon primary = startPrimary(program(primaryProgram));
                Monitor there = secondary.monitor();
                Monitor here = primary.monitor()) {
            if (primaryProgram.equals(StorageDaemon.OURS)) {
                join(here, secondary);
            } else {
                here.execute("blockdev-add", "{\"node-name\": \"replication0\", %s}".formatted(nbd(secondary)));
                addCopy(here);
            }
            History.Cut cut = new History.Cut(joined, System.nanoTime());
            try (Writers theirs = new Writers(primary.uri("guest"), random);
                    Writers ours = new Writers(secondary.uri("guest"), random)) {
                for (int round = 0; round < 3; round++) {
                    awaitWrites(theirs, ours);
                    cut = checkpoint(there);
                }
                awaitWrites(theirs, ours);
                assertFalse(status(there).path("error").asBoolean(), () -> status(there) + "");
                assertEquals(List.of(), theirs.failures());
                primary.kill9();
                awaitWrites(ours);
                there.execute("nbd-server-remove", "{\"name\": \"parent0\", \"mode\": \"hard\"}");
                failOver(there);
                awaitWrites(ours);
                awaitCommit(there);
                awaitWrites(ours);
                ours.stop();
                theirs.stop();
                assertEquals(List.of(), ours.failures());
                ours.flush();
                ByteBuffer seen = read(secondary.uri("guest"));
                assertEquals(List.of(), History.verify(seen, theirs.history, ours.history, cut));
                assertEquals(seen, ByteBuffer.wrap(Files.readAllBytes(secondaryDirectory.resolve("disk.raw"))));
            }
        }
    }

    /// The active and hidden disks were defined inline with their parent, so they close when it gets another child.
    private static void awaitCommit(Monitor monitor) {
        await().atMost(Duration.ofMinutes(1))
                .until(() -> !monitor.execute("query-named-block-nodes", "{\"flat\": true}")
                        .findValuesAsString("drv")
                        .contains("qcow2"));
        assertFalse(
                status(monitor).path("error").asBoolean(), () -> status(monitor).toString());
    }

    @Test
    void a_promoted_node_whose_disk_fails_keeps_all_data_in_its_images() throws Exception {
        Random random = new Random(SEED);
        try (StorageDaemon secondary = startSecondary();
                Monitor monitor = secondary.monitor();
                Writers theirs = new Writers(secondary.uri("parent0"), random);
                Writers ours = new Writers(secondary.uri("guest"), random)) {
            awaitWrites(theirs, ours);
            History.Cut cut = checkpoint(monitor);
            awaitWrites(theirs, ours);
            monitor.execute(
                    "blockdev-add",
                    "{\"driver\": \"blkdebug\", \"node-name\": \"failing\", \"image\": \"file\","
                            + " \"inject-error\": [{\"event\": \"none\", \"iotype\": \"write\"}]}");
            monitor.execute(
                    "blockdev-reopen",
                    "{\"options\": [{\"driver\": \"raw\", \"node-name\": \"parent0\", \"file\":" + " \"failing\"}]}");
            failOver(monitor);
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> status(monitor).path("error").asBoolean());
            await().atMost(Duration.ofMinutes(1)).until(() -> !theirs.failures().isEmpty());
            awaitWrites(ours);
            ours.stop();
            theirs.stop();
            assertEquals(List.of(), ours.failures());
            ours.flush();
            secondary.kill9();
            ByteBuffer seen = ByteBuffer.wrap(Files.readAllBytes(merged()));
            assertEquals(List.of(), History.verify(seen, theirs.history, ours.history, cut));
        }
    }

    /// Returns QEMU's view of the chain of active, hidden and secondary disk.
    private Path merged() {
        Path merged = secondaryDirectory.resolve("merged.raw");
        Peer.run(
                        "qemu-img",
                        "convert",
                        "-O",
                        "raw",
                        "--image-opts",
                        "driver=qcow2,file.filename=%1$s/active.qcow2,backing.driver=qcow2,backing.file.filename=%1$s/hidden.qcow2,backing.backing.driver=raw,backing.backing.file.filename=%1$s/disk.raw"
                                .formatted(secondaryDirectory),
                        merged.toString())
                .expectSuccess();
        return merged;
    }

    @Test
    void a_replica_is_added_and_removed_while_the_guest_writes() throws Exception {
        try (StorageDaemon secondary = startSecondary();
                StorageDaemon primary = startPrimary(StorageDaemon.OURS);
                Monitor monitor = primary.monitor();
                Writers guest = new Writers(primary.uri("guest"), new Random(SEED))) {
            join(monitor, secondary);
            for (int round = 0; round < 10; round++) {
                awaitWrites(guest);
                removeCopy(monitor);
                awaitWrites(guest);
                addCopy(monitor);
            }
            Peer.run("kill", "-STOP", Long.toString(secondary.process().pid())).expectSuccess();
            awaitWritersBlocked(guest);
            removeCopy(monitor);
            assertTrue(status(monitor).path("error").asBoolean());
            awaitWrites(guest);
            guest.stop();
            assertEquals(List.of(), guest.failures());
            assertEquals(
                    List.of(),
                    History.verify(read(primary.uri("guest")), guest.history, new History(), History.Cut.AT_THE_END));
        }
    }

    /// Waits until every writer is blocked on the replica.
    private static void awaitWritersBlocked(Writers guest) {
        int[] before = {-1};
        await().atMost(Duration.ofMinutes(1))
                .pollInterval(Duration.ofMillis(300))
                .until(() -> before[0] == (before[0] = guest.history.size()));
    }

    @ParameterizedTest
    @ValueSource(strings = {"7.2", "10"})
    void the_replica_can_run_on_qemu(String version) throws Exception {
        try (StorageDaemon secondary = StorageDaemon.start(
                        secondaryDirectory,
                        program(version),
                        "--blockdev",
                        "driver=file,node-name=parent0,filename=disk.raw",
                        "--nbd-server",
                        "addr.type=unix,addr.path=nbd.sock",
                        "--export",
                        "type=nbd,id=parent0,node-name=parent0,writable=on");
                StorageDaemon primary = startPrimary(StorageDaemon.OURS);
                Monitor monitor = primary.monitor()) {
            join(monitor, secondary);
            try (Writers guest = new Writers(primary.uri("guest"), new Random(SEED))) {
                awaitWrites(guest);
                guest.stop();
                assertEquals(List.of(), guest.failures());
            }
            assertFalse(status(monitor).path("error").asBoolean());
        }
        assertEquals(-1, Files.mismatch(primaryDirectory.resolve("disk.raw"), secondaryDirectory.resolve("disk.raw")));
    }

    /// Returns the storage daemon of Lockstep or of a QEMU version.
    private static String program(String name) {
        String program = "qemu-storage-daemon";
        return switch (name) {
            case "7.2" -> program;
            case "10" -> Debian13.program(program);
            default -> name;
        };
    }
}
