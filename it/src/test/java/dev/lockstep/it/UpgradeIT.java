package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// A pair of the last release becomes one of this program, a side at a time, under a guest that
/// writes and sees no failure.
@SoakOnly
@NeedsPeers
class UpgradeIT {
    private static final long SEED = Seeds.get();
    private static final Duration SOON = Duration.ofMinutes(1);
    private static final int SIZE = 16 << 20;

    @TempDir
    private Path folder;

    private final History history = new History();
    private final Random random = new Random(SEED);

    @SuppressWarnings("NullAway.Init")
    private Writers guest;

    /// The released primary answers EIO while it stops. So it is killed, or else its guest is paused.
    @ParameterizedTest
    @CsvSource({"true, false", "true, true", "false, false", "false, true"})
    void no_write_fails_or_is_lost(boolean secondaryFirst, boolean paused) throws Exception {
        System.out.printf("-Dlockstep.seed=%d%n", SEED);
        ProcessBuilder rig =
                new ProcessBuilder(Debian13.RIGS.resolve("released").toString());
        Path released = Path.of(
                Peer.run(rig, Duration.ofMinutes(8)).expectSuccess().output().strip());
        String[] buffers = {"--buffers", folder.resolve("buffers").toString(), "--durable"};
        try (Pair pair = new Pair(folder, SIZE);
                Lockstep secondary = Lockstep.start(released, pair.secondaryCommand(buffers));
                Lockstep primary = Lockstep.start(released, pair.primaryCommand("--sync", "full"))) {
            guest = attach(primary);
            awaitPair(pair);
            for (Lockstep old : secondaryFirst ? List.of(secondary, primary) : List.of(primary, secondary)) {
                if (old.equals(secondary)) {
                    assertEquals(0, old.terminate(), old::toString);
                    awaitWrites();
                    pair.startSecondary(buffers);
                    pair.resync("--wait").expectSuccess();
                } else if (paused) {
                    pause();
                    assertEquals(0, old.terminate(), old::toString);
                    guest = attach(pair.startPrimary());
                } else {
                    old.kill9();
                    pair.startPrimary("--sync", "full");
                }
                awaitPair(pair);
            }
            pause();
            pair.checkpoint();
            for (Path disk : List.of(pair.primaryDisk, pair.secondaryDisk)) {
                List<String> findings = History.judge(
                        ByteBuffer.wrap(Files.readAllBytes(disk)), history, new History(), History.Cut.AT_THE_END);
                assertEquals(List.of(), findings.stream().limit(10).toList(), disk::toString);
            }
        }
    }

    private Writers attach(Lockstep primary) {
        RemoteOptions options = RemoteOptions.of(NbdUri.parse(primary.uri())).withReconnectDelay(SOON);
        return new Writers(options, random, history, SIZE);
    }

    private void pause() {
        guest.stop();
        guest.close();
        assertEquals(List.of(), guest.failures());
    }

    private void awaitPair(Pair pair) {
        Pair.awaitState(pair.primaryMonitor(), "running");
        awaitWrites();
        pair.checkpoint();
    }

    private void awaitWrites() {
        int writes = history.size() + 200;
        await().atMost(SOON)
                .until(() -> history.size() >= writes || !guest.failures().isEmpty());
        assertEquals(List.of(), guest.failures());
    }
}
