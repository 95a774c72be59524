package dev.lockstep.it.backup;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakSource;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.NumberedBlocks;
import dev.lockstep.it.Peer;
import dev.lockstep.it.StorageDaemon;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import java.util.regex.Pattern;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests the pull-mode backup in `docs/job-recipes.md` while a guest writes and across a daemon restart.
/// [ManualIT] runs the whole page.
@NeedsPeers
class BackupGuideIT {
    private static final Path PAGE = Lockstep.ROOT.resolve("docs/job-recipes.md");
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final int SIZE = NumberedBlocks.BLOCKS * NumberedBlocks.BLOCK;

    @TempDir
    private Path directory;

    private volatile boolean ends;

    /// Returns the command blocks of a section, in order.
    private static List<String> blocks(String section) throws IOException {
        String page = Files.readString(PAGE);
        int begin = page.indexOf("## " + section + "\n");
        assertTrue(begin >= 0, section);
        int end = page.indexOf("\n## ", begin);
        String text = page.substring(begin, end < 0 ? page.length() : end);
        return Pattern.compile("(?s)```sh\n(.*?)```")
                .matcher(text)
                .results()
                .map(block -> block.group(1))
                .toList();
    }

    /// Runs the commands with smaller disks than the page uses.
    private void paste(String commands) {
        ProcessBuilder shell = new ProcessBuilder("sh", "-euc", commands.replace(" 64M\n", " %d\n".formatted(SIZE)))
                .directory(directory.toFile());
        shell.environment().put("LOCKSTEP_MONITOR", "unix:qmp.sock");
        shell.environment().put("LOCKSTEP_NO_BUILD", "1");
        shell.environment().put("PATH", Lockstep.ROOT + ":/usr/bin:/bin");
        Peer.run(shell, TIMEOUT).expectSuccess();
    }

    private StorageDaemon serve(String format) throws IOException {
        return StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev",
                "driver=%s,node-name=disk,file.driver=file,file.filename=disk.%s".formatted(format, format),
                "--nbd-server",
                "addr.type=unix,addr.path=nbd.sock",
                "--export",
                "type=nbd,id=guest,node-name=disk,writable=on");
    }

    private Thread write(StorageDaemon daemon, NumberedBlocks guest) throws InterruptedException {
        ends = false;
        int before = guest.last();
        Thread writer = Thread.ofVirtual().start(() -> {
            try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(daemon.uri("disk"))))) {
                while (!ends) {
                    guest.write(disk, 1, 32);
                }
                disk.flush();
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        });
        await().atMost(TIMEOUT).until(() -> guest.last() > before + 50 || !writer.isAlive());
        return writer;
    }

    private void assertSame(String one, String other) throws IOException {
        assertEquals(-1, Files.mismatch(directory.resolve(one), directory.resolve(other)), one);
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2"})
    @SoakSource({"raw"})
    void pulled_incremental_backups_restore_the_disk_at_their_point_in_time(String format) throws Exception {
        long seed = Seeds.get();
        System.out.println("BackupGuideIT: seed " + seed);
        NumberedBlocks guest = new NumberedBlocks(new Random(seed));
        Lockstep.runIn(directory, "img", "create", "-f", format, "disk." + format, "" + SIZE)
                .expectSuccess();
        List<String> steps = blocks("Another program makes the backup");
        paste(steps.get(3));
        String reference = "nbdcopy 'nbd+unix:///view?socket=nbd.sock' reference.raw";
        try (StorageDaemon daemon = serve(format)) {
            Thread writer = write(daemon, guest);
            paste(steps.get(0));
            paste(reference);
            assertSame("reference.raw", "monday.raw");
            paste(steps.get(1));
            ends = true;
            writer.join();
            try (Monitor monitor = daemon.monitor()) {
                monitor.execute("quit", "{}");
            }
            daemon.process().onExit().join();
        }
        // The bitmap persists into the next daemon.
        try (StorageDaemon daemon = serve(format)) {
            Thread writer = write(daemon, guest);
            paste(steps.get(2));
            paste(steps.get(4));
            paste(reference);
            assertSame("reference.raw", "tuesday.raw");
            assertFalse(Files.mismatch(directory.resolve("monday.raw"), directory.resolve("tuesday.raw")) < 0);
            ends = true;
            writer.join();
        }
    }
}
