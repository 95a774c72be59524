package dev.lockstep.it.daemon;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakSource;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.NumberedBlocks;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Random;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Kills a daemon at arbitrary points while a job modifies a backing chain. The chain must still open and contain
/// the guest's flushed writes.
@NeedsPeers
class JobCrashIT {
    private static final int KILLS = Rounds.of(1);

    /// The number of writes between the guest's flushes.
    private static final int FLUSH_EVERY = 32;

    @TempDir
    private Path directory;

    @ParameterizedTest
    @ValueSource(strings = {"block-commit", "drive-mirror"})
    @SoakSource({"block-stream", "drive-backup"})
    void a_chain_survives_a_kill_at_any_time(String command) throws Exception {
        String more = switch (command) {
            case "block-stream" -> "";
            case "block-commit" -> ", 'top': '%s'".formatted(directory.resolve("middle.qcow2"));
            // A backup may have been completed before the kill.
            case "drive-backup" ->
                ", 'sync': 'full', 'force': true, 'target': '%s'".formatted(directory.resolve("copy"));
            default -> ", 'sync': 'full', 'target': '%s'".formatted(directory.resolve("copy"));
        };
        String arguments = "{'job-id': 'j', 'device': 'disk', 'speed': 8388608%s}"
                .formatted(more)
                .replace('\'', '"');
        long seed = Seeds.get();
        System.out.println("JobCrashIT: seed " + seed);
        Random random = new Random(seed);
        NumberedBlocks guest = new NumberedBlocks(random);
        Files.write(directory.resolve("base.raw"), new byte[NumberedBlocks.BLOCKS * NumberedBlocks.BLOCK]);
        create("middle.qcow2", "base.raw", "raw");
        create("top.qcow2", "middle.qcow2", "qcow2");
        for (int kill = 0; kill < KILLS; kill++) {
            runUntilKilled(command, arguments, guest, random);
            guest.verify(seen());
        }
    }

    private void create(String image, String backing, String format) {
        Peer.run(
                        "qemu-img",
                        "create",
                        "-q",
                        "-f",
                        "qcow2",
                        "-b",
                        directory.resolve(backing).toString(),
                        "-F",
                        format,
                        directory.resolve(image).toString())
                .expectSuccess();
    }

    private void runUntilKilled(String command, String arguments, NumberedBlocks guest, Random random)
            throws Exception {
        boolean first = guest.last() == 0;
        Path monitor = directory.resolve("qmp.sock");
        Process daemon = Lockstep.launch(
                directory.resolve("log"),
                "daemon",
                "--chardev",
                "socket,id=c,server=on,wait=off,path=" + monitor,
                "--monitor",
                "chardev=c",
                "--blockdev",
                "driver=qcow2,node-name=disk,file.driver=file,file.filename=" + directory.resolve("top.qcow2"),
                "--nbd-server",
                "addr.type=unix,addr.path=" + directory.resolve("nbd.sock"),
                "--export",
                "type=nbd,id=e,node-name=disk,writable=on",
                "--pidfile",
                directory.resolve("pid").toString());
        try {
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> Files.exists(directory.resolve("pid")) || !daemon.isAlive());
            assertTrue(daemon.isAlive(), () -> read(directory.resolve("log")));
            String uri = "nbd+unix:///disk?socket=" + directory.resolve("nbd.sock");
            try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)));
                    Monitor client = new Monitor("unix:" + monitor)) {
                guest.write(disk, 100, FLUSH_EVERY);
                if (first) {
                    client.execute(command, arguments);
                } else {
                    client.attempt(command, arguments); // It may have been done before the kill.
                }
                guest.write(disk, random.nextInt(2000), FLUSH_EVERY);
                daemon.destroyForcibly();
            }
        } finally {
            daemon.destroyForcibly().onExit().join();
            Files.deleteIfExists(directory.resolve("pid"));
        }
    }

    /// Returns a file with the guest-visible contents of the chain.
    private Path seen() {
        Path seen = directory.resolve("seen.raw");
        Tool.runIn(directory, "img", "check", "-r", "all", "top.qcow2");
        Peer.run(
                        "qemu-img",
                        "convert",
                        "-O",
                        "raw",
                        directory.resolve("top.qcow2").toString(),
                        seen.toString())
                .expectSuccess();
        return seen;
    }

    private static String read(Path file) {
        try {
            return Files.readString(file);
        } catch (IOException e) {
            return e.toString();
        }
    }
}
