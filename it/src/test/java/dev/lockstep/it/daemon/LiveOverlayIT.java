package dev.lockstep.it.daemon;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.NumberedBlocks;
import dev.lockstep.it.StorageDaemon;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Random;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Adds an overlay to a raw disk while a guest writes, then copies the disk's data into the overlay. No
/// acknowledged write may be lost, whenever the daemon is killed.
@NeedsPeers
class LiveOverlayIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final int KILLS = Rounds.of(1);

    @TempDir
    private Path directory;

    private String format = "";

    /// The guest's current image, which a management layer records before it makes the daemon switch.
    private String recorded = "disk.raw";

    private volatile boolean killed;

    /// Why a write failed although the daemon was not killed.
    private volatile @Nullable IOException failure;

    /// The contents of the raw disk after the last write to it.
    private byte[] left = {};

    @ParameterizedTest
    @ValueSource(strings = {"overlay", "qcow2"})
    void no_kill_loses_an_acknowledged_write(String kind) throws Exception {
        format = kind;
        long seed = Seeds.get();
        System.out.println("LiveOverlayIT: seed " + seed);
        Random random = new Random(seed);
        Files.write(directory.resolve("disk.raw"), new byte[NumberedBlocks.BLOCKS * NumberedBlocks.BLOCK]);
        NumberedBlocks guest = new NumberedBlocks(random);
        for (int kill = 0; kill < KILLS; kill++) {
            int writes = random.nextInt(kill == 0 ? 200 : 1000);
            run(guest, writes);
            guest.verify(seen());
        }
        run(guest, Integer.MAX_VALUE);
        guest.verify(seen());
        assertArrayEquals(left, Files.readAllBytes(directory.resolve("disk.raw")));
        String output =
                Tool.runIn(directory, "img", "info", recorded).expectSuccess().output();
        assertFalse(output.contains("backing file"), output);
        if (format.equals("overlay")) {
            guest.verify(directory.resolve("new.img.data"));
        }
    }

    /// Serves the disk, then switches to the overlay and copies until the daemon is killed.
    ///
    /// @param writes the number of writes after which the daemon is killed, unless the copy finishes first
    private void run(NumberedBlocks guest, int writes) throws Exception {
        String driver = recorded.equals("disk.raw") ? "raw" : format;
        try (StorageDaemon daemon = StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev",
                "driver=%s,node-name=disk,file.driver=file,file.filename=%s".formatted(driver, recorded),
                "--nbd-server",
                "addr.type=unix,addr.path=nbd.sock",
                "--export",
                "type=nbd,id=guest,node-name=disk,writable=on")) {
            killed = false;
            int end = (int) Math.min(Integer.MAX_VALUE, (long) guest.last() + writes);
            AtomicBoolean done = new AtomicBoolean();
            Thread writer = Thread.ofVirtual().start(() -> write(daemon, guest, done));
            Thread killer = Thread.ofVirtual().start(() -> {
                await().atMost(TIMEOUT).until(() -> done.get() || guest.last() >= end);
                killed = true;
                daemon.kill9();
            });
            try (Monitor monitor = daemon.monitor()) {
                move(monitor);
                await().atMost(TIMEOUT)
                        .until(() -> monitor.execute("query-jobs", "{}").isEmpty());
            } catch (UncheckedIOException _) {
                // The daemon was killed.
            }
            done.set(true);
            writer.join();
            killer.join();
            assertNull(failure);
        }
    }

    /// Writes until the daemon exits. Every write is durable when it is acknowledged.
    private void write(StorageDaemon daemon, NumberedBlocks guest, AtomicBoolean done) {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(daemon.uri("disk"))))) {
            while (!done.get()) {
                guest.write(disk, 1, 1);
            }
        } catch (IOException e) {
            if (!killed) {
                failure = e;
            }
        }
    }

    /// Takes the snapshot and streams into it, or performs the remaining steps after a crash.
    private void move(Monitor monitor) throws IOException {
        if (recorded.equals("disk.raw")) {
            Tool.runIn(directory, "img", "create", "--force", "-f", format, "-b", "disk.raw", "-F", "raw", "new.img")
                    .expectSuccess();
            recorded = "new.img";
            monitor.execute("blockdev-snapshot-sync", """
                {"node-name": "disk", "snapshot-file": "new.img", "snapshot-node-name": "new", \
                "format": "%s", "mode": "existing"}\
                """.formatted(format));
        }
        if (left.length == 0) {
            left = Files.readAllBytes(directory.resolve("disk.raw"));
        }
        monitor.attempt("block-stream", "{\"job-id\": \"move\", \"device\": \"guest\", \"speed\": 4194304}");
    }

    /// Returns a file with the guest-visible contents of the disk.
    private Path seen() {
        Tool.runIn(directory, "img", "convert", "--force", "-O", "raw", recorded, "seen.raw")
                .expectSuccess();
        return directory.resolve("seen.raw");
    }
}
