package dev.lockstep.it.storage;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.NumberedBlocks;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.it.pair.Pair;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;

/// Shared tests for disks in a storage system whose servers run in a separate network namespace.
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
abstract class StoredDisks {
    static final int SIZE = NumberedBlocks.BLOCKS * NumberedBlocks.BLOCK;

    @SuppressWarnings("NullAway.Init") // set before all tests
    Path directory;

    @SuppressWarnings("NullAway.Init") // set before all tests
    Namespace net;

    /// Starts the servers with a script of `it/rigs`.
    void start(String rig, Path scratch) {
        directory = scratch;
        net = new Namespace();
        net.rig(rig, directory);
    }

    @AfterAll
    void end() {
        net.close();
    }

    /// Returns the name of a disk for Lockstep and QEMU.
    abstract String name(String disk);

    String ours(String... arguments) {
        return Peer.run(net.lockstep(arguments)).expectSuccess().output();
    }

    PeerServer serve(String image) {
        Path socket = directory.resolve("nbd" + System.nanoTime());
        return PeerServer.start(socket, net.lockstep("nbd", "-t", "-f", "raw", "-k", socket.toString(), image));
    }

    static RemoteDevice connect(PeerServer server) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(NbdUri.parse(server.uri())));
    }

    private String localDisk() throws IOException {
        byte[] noise = new byte[5 << 20];
        new Random(3).nextBytes(noise);
        String disk = Files.write(directory.resolve("disk.raw"), noise).toString();
        ours("img", "resize", "-q", "-f", "raw", disk, "64M");
        return disk;
    }

    @Test
    void lockstep_and_qemu_both_create_copy_and_check_images() throws IOException {
        String disk = localDisk();
        for (String format : Rounds.sample(List.of("qcow2", "raw"), 2)) {
            String image = name("disk." + format);
            ours("img", "convert", "-f", "raw", "-O", format, disk, image);
            ours("img", "compare", "-f", "raw", "-F", format, disk, image);
            net.run("qemu-img", "compare", "-f", "raw", "-F", format, disk, image)
                    .expectSuccess();
            ours("io", "-f", format, "-c", "write -P 9 6M 1M", "-c", "discard 0 4M", image);
            ours("io", "-f", format, "-c", "read -P 9 6M 1M", "-c", "read -P 0 0 4M", image);
            ours("img", "resize", "-q", "-f", format, image, "+1M");
            String map = ours("img", "map", "--output=json", "-f", format, image);
            assertTrue(map.contains("\"start\": 0, \"length\": 4194304"), map);
        }
    }

    @Test
    void unaligned_writes_are_stored_in_every_cache_mode() {
        String disk = name("cached.raw");
        ours("img", "create", "-q", "-f", "raw", disk, "1M");
        ours("io", "-f", "raw", "-t", "none", "-c", "write -P 1 100 1000", "-c", "read -P 1 100 1000", disk);
        ours("io", "-f", "raw", "-t", "unsafe", "-c", "write -P 2 5000 1000", disk);
        ours("io", "-f", "raw", "-c", "read -P 1 100 1000", "-c", "read -P 2 5000 1000", disk);
    }

    @Test
    void a_failed_copy_leaves_no_image() throws IOException {
        String source =
                "driver=blkdebug,image.filename=%s,inject-error.0.event=none,inject-error.0.iotype=read,inject-error.0.sector=8192"
                        .formatted(localDisk());
        String target = name("half.raw");
        String[] convert = {"img", "convert", "--image-opts", "-O", "raw", source, target};
        String output = Peer.run(net.lockstep(convert)).expectErrorLine();
        assertTrue(output.contains("Input/output error"), output);
        String none = Peer.run(net.lockstep("img", "info", target)).expectErrorLine();
        assertTrue(none.endsWith("No such file or directory"), none);
    }

    @Test
    void img_changes_no_image_that_a_server_has_open() {
        String disk = name("served.qcow2");
        ours("img", "create", "-q", "-f", "qcow2", disk, "1M");
        try (PeerServer _ = serve(disk)) {
            for (String command : List.of("snapshot -c monday", "check -r all")) {
                String error = Peer.run(net.lockstep(
                                "img %s -f qcow2 %s".formatted(command, disk).split(" ", -1)))
                        .expectErrorLine();
                assertTrue(error.contains("it is open in another program"), error);
            }
            ours("img", "resize", "-q", "-f", "raw", disk, "+1M");
        }
        ours("img", "snapshot", "-f", "qcow2", "-c", "monday", disk);
    }

    @Test
    void copy_writes_and_reads_a_disk_but_does_not_overwrite_its_source() throws IOException {
        String disk = localDisk();
        String stored = name("copied.raw");
        Path back = directory.resolve("back.raw");
        ours("copy", disk, stored);
        Peer.run(net.lockstep("copy", stored, stored)).expectErrorLine();
        ours("copy", stored, back.toString());
        assertEquals(-1, Files.mismatch(Path.of(disk), back));
    }

    @Test
    void a_second_server_of_an_image_logs_a_warning() throws IOException {
        String disk = name("twice.raw");
        ours("img", "create", "-q", disk, "1M");
        try (PeerServer first = serve(disk);
                PeerServer second = serve(disk)) {
            assertFalse(Files.readString(Path.of(first.socket() + ".log")).contains("is already open"));
            assertTrue(Files.readString(Path.of(second.socket() + ".log")).contains("is already open"));
        }
    }

    private PeerServer startNode(String node, String peer, String format, String disk) {
        String command = ("colo node --name vm1 --disk %s -f %s --state %s --mode colo --buffers ram --listen %s"
                        + " --monitor %s --export %s --peer %s --peer-monitor %s "
                        + Pair.HEARTBEAT_TIMEOUT)
                .formatted(
                        disk,
                        format,
                        directory.resolve(node + ".state"),
                        at(node + ".target"),
                        at(node + ".mon"),
                        at(node + ".sock"),
                        at(peer + ".target"),
                        at(peer + ".mon"));
        return PeerServer.start(directory.resolve(node + ".sock"), net.lockstep(command.split(" ", -1)));
    }

    private String at(String socket) {
        return "unix:" + directory.resolve(socket);
    }

    /// Only the log shows whether the resync was full, because the checksums repair stray data in either case.
    @Test
    void a_pair_recognises_its_remote_disks_after_a_crash() throws IOException {
        String near = name("near.qcow2");
        String far = name("far.raw");
        ours("img", "create", "-q", "-f", "qcow2", near, "32M");
        ours("img", "create", "-q", "-f", "raw", far, "32M");
        PeerServer crashes = startNode("a", "b", "qcow2", near);
        try (PeerServer _ = crashes;
                PeerServer _ = startNode("b", "a", "raw", far)) {
            ours("colo", "failover", "--to", "latest", "--force", "--monitor", at("a.mon"));
            Pair.awaitState(at("a.mon"), "running");
            String guest = "nbd+unix:///vm1?socket=" + directory.resolve("a.sock");
            ours("io", "-f", "raw", "-c", "write -P 1 1M 1M", guest);
            net.kill(directory.resolve("a.state").toString());
            try (PeerServer _ = startNode("a", "b", "qcow2", near)) {
                Pair.awaitState(at("a.mon"), "running");
                ours("io", "-f", "raw", "-c", "write -P 3 2M 1M", guest);
            }
        }
        ours("io", "-f", "qcow2", "-c", "read -P 1 1M 1M", "-c", "read -P 3 2M 1M", near);
        ours("io", "-f", "raw", "-c", "read -P 1 1M 1M", "-c", "read -P 3 2M 1M", far);
        String log = Files.readString(directory.resolve("a.sock.log"));
        assertTrue(log.contains("partial resync") && !log.contains("full resync"), log);
    }

    /// Kills a server that has a replica of a disk while a guest writes to it.
    ///
    /// @param server a part of its command line
    void writeThroughLossOf(String server, PeerServer disk) throws IOException {
        long seed = Seeds.get();
        System.out.println("StoredDisks: seed " + seed);
        NumberedBlocks guest = new NumberedBlocks(new Random(seed));
        try (RemoteDevice device = connect(disk)) {
            guest.write(device, 250, 20);
            net.kill(server);
            guest.write(device, 250, 20);
        }
        Path copy = directory.resolve("copy.raw");
        ours("copy", disk.uri(), copy.toString());
        guest.verify(copy);
    }
}
