package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.KernelGuest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.extension.TestExecutionExceptionHandler;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import tools.jackson.databind.JsonNode;

/// A Linux guest writes to ext4 on a synchronous pair through switchovers, live migrations and a failover. Its NBD
/// client never reconnects, so a closed connection is an I/O error in the guest.
@NeedsRoot
@Isolated("boots an emulated guest")
class GuestFailoverIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(2);
    private static final int SIZE = 64 << 20;

    /// The failover takes this long. It is generous because the guest competes with the nodes for the CPU.
    private static final int HEARTBEAT_TIMEOUT_SECONDS = 10;

    /// Defines the guest's workload. Each round overwrites one of four files in place, after comparing it with its
    /// copy in memory, and creates a new file. Direct I/O makes the comparison read the disk.
    private static final String WRITER = """
            round() {
              old=$1-old$(($2 % 4)) new=$1-new$2
              { [ ! -e copy/$old ] || dd if=/mnt/data/$old bs=16k iflag=direct status=none | cmp - copy/$old; } &&
                dd if=/dev/urandom of=copy/$old bs=64k count=1 status=none &&
                dd if=copy/$old of=/mnt/data/$old bs=4k oflag=direct conv=notrunc,fsync status=none &&
                echo $new >copy/$new &&
                dd if=copy/$new of=/mnt/data/$new conv=fsync status=none
            }
            writer() {
              n=0
              until [ -e stop ]; do
                round $1 $n || { echo "writer $1 failed in round $n"; return; }
                n=$((n + 1))
                : >progress-$1
              done
            }""";

    @TempDir
    Path directory;

    private final List<AutoCloseable> started = new ArrayList<>();

    @RegisterExtension
    final TestExecutionExceptionHandler attachNodeLogs = (_, failure) -> {
        started.stream()
                .filter(Lockstep.class::isInstance)
                .forEach(node -> failure.addSuppressed(new AssertionError(node.toString())));
        throw failure;
    };

    @AfterEach
    void stop() throws Exception {
        for (AutoCloseable process : started.reversed()) {
            process.close();
        }
    }

    @Test
    void qemu_keeps_its_disk_through_a_switchover_two_live_migrations_and_a_failover() throws IOException {
        Node a = new Node("a", "unix:" + directory.resolve("a.sock"));
        Node b = new Node("b", "unix:" + directory.resolve("b.sock"));
        startPair(a, b);
        KernelGuest guest = closeLater(KernelGuest.boot(a.qemuOptions()));
        startWriters(guest, "/dev/vda");

        switchOver(guest, a, b);
        guest = migrate(guest, a, b);
        guest = migrate(guest, b, a);
        failOver(guest, b, a);

        verifyFiles(guest, "/dev/vda");
    }

    @Test
    @SoakOnly
    void the_kernel_client_keeps_its_disk_through_switchovers_and_a_failover() throws IOException {
        int port = Ports.free();
        Node a = new Node("a", "127.0.0.1:" + port);
        Node b = new Node("b", "127.0.0.1:" + Ports.free());
        startPair(a, b);
        KernelGuest guest = closeLater(KernelGuest.boot());
        guest.run("nbd-client -N vm1 -b 4096 %s %d /dev/nbd0".formatted(KernelGuest.HOST, port));
        startWriters(guest, "/dev/nbd0");

        switchOver(guest, a, b);
        switchOver(guest, b, a);
        switchOver(guest, a, b);
        failOver(guest, b, a);

        verifyFiles(guest, "/dev/nbd0");
    }

    private void startPair(Node primary, Node secondary) {
        Etcd etcd = closeLater(new Etcd(directory));
        primary.start(secondary, etcd);
        secondary.start(primary, etcd);
        Tool.succeed("colo", "failover", "--monitor", primary.monitor);
        primary.awaitState("primary", "running");
        secondary.awaitState("secondary", "running");
    }

    private static void switchOver(KernelGuest guest, Node from, Node to) {
        try (Monitor monitor = new Monitor(from.monitor)) {
            monitor.execute("colo-switchover", "{}");
        }
        to.awaitState("primary", "running");
        from.awaitState("secondary", "running");
        awaitWrites(guest);
    }

    private static void failOver(KernelGuest guest, Node primary, Node secondary) {
        primary.awaitState("primary", "running");
        primary.process.kill9();
        secondary.awaitState("primary", "degraded");
        awaitWrites(guest);
    }

    /// Migrates the guest to a new QEMU on another node's export, and returns it. The source QEMU stays connected
    /// until the destination has written.
    private KernelGuest migrate(KernelGuest source, Node from, Node to) {
        KernelGuest destination = closeLater(KernelGuest.start(to.qemuOptions("-incoming", "defer")));
        String channel = "{\"uri\": \"unix:%s\"}".formatted(directory.resolve(to.name + ".migration"));
        try (Monitor sender = from.connectToQemu();
                Monitor receiver = to.connectToQemu()) {
            receiver.execute("migrate-incoming", channel);
            sender.execute("migrate-set-parameters", "{\"max-bandwidth\": 10000000000, \"downtime-limit\": 2000}");
            sender.execute("migrate", channel);
            JsonNode outcome = await().atMost(TIMEOUT)
                    .until(
                            () -> sender.execute("query-migrate", "{}"),
                            it -> Set.of("completed", "failed")
                                    .contains(it.path("status").asString()));
            assertEquals("completed", outcome.path("status").asString(), outcome::toString);
            await().atMost(TIMEOUT)
                    .until(() -> receiver.execute("query-status", "{}")
                            .path("running")
                            .asBoolean());
        }
        awaitWrites(destination);
        JsonNode status = Pair.status(to.monitor);
        assertTrue(status.findPath("owner").asBoolean(), status::toString);
        source.close();
        return destination;
    }

    private static void startWriters(KernelGuest guest, String device) {
        guest.run("mkfs.ext4 -q -b 4096 %1$s && mount -t ext4 %1$s /mnt && mkdir copy /mnt/data".formatted(device));
        guest.run(WRITER);
        guest.run(": >errors; for name in x y; do writer $name >>errors 2>&1 & done");
        awaitWrites(guest);
    }

    /// Waits until each writer has compared and overwritten all four of its files, and asserts that none has
    /// failed.
    private static void awaitWrites(KernelGuest guest) {
        assertEquals("", guest.run("""
                for i in 1 2 3 4 5; do
                  rm -f progress-*
                  until [ -e progress-x -a -e progress-y -o -s errors ]; do sleep 0.1; done
                done
                cat errors"""));
    }

    /// Stops the writers, checks the file system, and compares every file with its copy after a new mount.
    private static void verifyFiles(KernelGuest guest, String device) {
        assertEquals("", guest.run(": >stop; wait; cat errors"));
        guest.run("umount /mnt && blockdev --flushbufs %1$s && e2fsck -fn %1$s".formatted(device));
        guest.run("mount -t ext4 -o ro %s /mnt && diff -rq copy /mnt/data".formatted(device));
        assertEquals("", guest.run("dmesg | grep -E 'I/O error|EXT4-fs (error|warning)|control failed' || true"));
    }

    private <T extends AutoCloseable> T closeLater(T process) {
        started.add(process);
        return process;
    }

    /// One host: its `colo node`, and the QEMU that uses the node's export.
    private final class Node {
        final String name;
        final String export;
        final String listen = "127.0.0.1:" + Ports.free();
        final String monitor = "127.0.0.1:" + Ports.free();
        final Path disk;
        final String qemuMonitor;

        @SuppressWarnings("NullAway.Init")
        Lockstep process;

        Node(String name, String export) throws IOException {
            this.name = name;
            this.export = export;
            disk = directory.resolve(name + ".raw");
            qemuMonitor = "unix:" + directory.resolve(name + ".qmp");
            try (RandomAccessFile file = new RandomAccessFile(disk.toFile(), "rw")) {
                file.setLength(SIZE);
            }
        }

        void start(Node peer, Etcd etcd) {
            String options = ("colo node --name vm1 --mode sync -f raw --disk %s --export %s --listen %s --monitor %s"
                            + " --peer %s --peer-monitor %s --heartbeat-timeout %d")
                    .formatted(disk, export, listen, monitor, peer.listen, peer.monitor, HEARTBEAT_TIMEOUT_SECONDS);
            List<String> command = new ArrayList<>(List.of(options.split(" ")));
            command.addAll(etcd.options());
            process = closeLater(Lockstep.start(command.toArray(String[]::new)));
        }

        /// Returns QEMU's options for a virtio disk on this node's Unix socket, without `reconnect-delay`.
        String[] qemuOptions(String... more) {
            List<String> options = new ArrayList<>(List.of(
                    "-blockdev",
                    "driver=nbd,node-name=disk,export=vm1,server.type=unix,server.path="
                            + export.substring("unix:".length()),
                    "-device",
                    "virtio-blk-pci,drive=disk,werror=report,rerror=report",
                    "-qmp",
                    qemuMonitor + ",server=on,wait=off"));
            options.addAll(List.of(more));
            return options.toArray(String[]::new);
        }

        Monitor connectToQemu() {
            return await().atMost(TIMEOUT)
                    .ignoreException(UncheckedIOException.class)
                    .until(() -> new Monitor(qemuMonitor), _ -> true);
        }

        void awaitState(String role, String state) {
            await().atMost(TIMEOUT).untilAsserted(() -> {
                JsonNode status = Pair.status(monitor);
                assertEquals(
                        role + " " + state,
                        status.path("role").asString() + " "
                                + status.path("state").asString(),
                        status::toString);
            });
        }
    }
}
