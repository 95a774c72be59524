package dev.lockstep.it.program;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.it.History;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Shipped;
import dev.lockstep.it.Writers;
import dev.lockstep.it.pair.Pair;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Runs the server and a pair as real processes under random writes from Lockstep's own client, and
/// kills them. It needs no peers, so it is part of the default tier.
///
/// The processes use the JIT compilers that they ship with; most other tests restrict them to C1.
class EndToEndIT {
    private static final int SIZE = 4 << 20;

    /// Enough requests for C2 to compile the request path.
    private static final int WRITES = Rounds.isSoak() ? 12_000 : 4_000;

    @TempDir
    Path directory;

    private final Random random = new Random(Seeds.next("EndToEndIT"));

    @Slow
    @Test
    void a_killed_server_loses_no_acknowledged_write() throws Exception {
        String image = directory.resolve("disk.qcow2").toString();
        Lockstep.succeed("img", "create", "-f", "qcow2", image, Integer.toString(SIZE));
        History history;
        try (Lockstep server = serve(image, "first.sock");
                Writers guest = new Writers(server.uri(), random)) {
            history = guest.history;
            write(guest, WRITES);
            assertEquals(List.of(), guest.failures());
            server.kill9();
            guest.stop();
        }

        Path copy = directory.resolve("copy.raw");
        try (Lockstep server = serve(image, "second.sock")) {
            Lockstep.succeed("copy", server.uri(), copy.toString());
            assertEquals(0, server.terminate(), server::errors);
        }
        assertHolds(ByteBuffer.wrap(Files.readAllBytes(copy)), history);
        Lockstep.succeed("img", "check", "-r", "leaks", image);
    }

    @Test
    void a_failover_to_the_latest_state_loses_no_acknowledged_write() throws Exception {
        String[] options = {"--buffers", directory.resolve("buffers").toString(), Pair.HEARTBEAT_TIMEOUT};
        try (Pair pair = new Pair(directory, SIZE);
                Lockstep secondary = Lockstep.start(Shipped.ENVIRONMENT, pair.secondaryCommand(options))) {
            Lockstep primary = pair.startPrimary(Shipped.ENVIRONMENT, "--sync", "none");
            try (Writers guest = new Writers(primary.uri(), random)) {
                write(guest, WRITES / 4);
                pair.checkpoint();
                write(guest, WRITES / 4);
                assertEquals(List.of(), guest.failures());
                primary.kill9();
                guest.stop();

                Pair.awaitState(pair.secondaryMonitor(), "degraded");
                pair.failover("--to", "latest").expectSuccess();
                assertHolds(read(secondary.uri()), guest.history);
            }
        }
    }

    @Test
    @Slow
    void a_failover_to_the_checkpoint_discards_later_writes() throws Exception {
        try (Pair pair = new Pair(directory, SIZE)) {
            byte[] initial = new byte[SIZE];
            random.nextBytes(initial);
            Files.write(pair.primaryDisk, initial);
            Lockstep secondary = pair.startSecondary();
            Lockstep primary = pair.startPrimary("--sync", "full");
            Pair.awaitState(pair.primaryMonitor(), "running");
            pair.checkpoint();
            try (Writers guest = new Writers(primary.uri(), random)) {
                write(guest, 200);
                stop(guest);
            }
            primary.kill9();

            Pair.awaitState(pair.secondaryMonitor(), "degraded");
            pair.failover("--to", "checkpoint").expectSuccess();
            assertEquals(ByteBuffer.wrap(initial), read(secondary.uri()));
        }
    }

    private Lockstep serve(String image, String socket) {
        return Lockstep.start(
                Shipped.ENVIRONMENT,
                "nbd",
                "-f",
                "qcow2",
                "-t",
                "-e",
                "0",
                "-k",
                directory.resolve(socket).toString(),
                image);
    }

    private static void write(Writers guest, int count) {
        int target = guest.history.size() + count;
        // The wait restarts with each write, so that a slow disk cannot make it time out.
        while (guest.history.size() < target && guest.failures().isEmpty()) {
            int seen = guest.history.size();
            await().until(() -> guest.history.size() > seen || !guest.failures().isEmpty());
        }
    }

    private static void stop(Writers guest) {
        guest.stop();
        assertEquals(List.of(), guest.failures());
    }

    private static ByteBuffer read(String uri) throws BlockException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)))) {
            ByteBuffer contents = ByteBuffer.allocate(SIZE);
            disk.read(0, contents);
            return contents.flip();
        }
    }

    private static void assertHolds(ByteBuffer disk, History history) {
        assertEquals(SIZE, disk.remaining());
        List<String> findings = History.verify(disk, history, new History(), History.Cut.AT_THE_END);
        assertEquals(List.of(), findings.stream().limit(10).toList());
    }
}
