package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Fault;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests that a write stuck in the secondary's disk does not block heartbeats, monitors or the other guest.
@NeedsPeers
class SlowDiskIT {
    /// Longer than the heartbeat timeout.
    private static final Duration STUCK_MIN = Duration.ofSeconds(5);

    @TempDir
    Path directory;

    @Test
    void heartbeats_monitors_and_the_other_guest_continue_while_a_write_is_stuck() throws Exception {
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor();
                Pair pair = new Pair(directory, 16 << 20)) {
            pair.useShortHeartbeatTimeout();
            Lockstep secondary = pair.startSecondary();
            Lockstep primary = pair.startPrimary("--sync", "none");
            Guest.run(primary.uri(), "write -P 1 0 64k");
            pair.checkpoint();
            Future<?> write;
            try (Fault stuck = Fault.inject(secondary.pid(), pair.secondaryDisk, Fault.WRITES, "delay_enter=600s")) {
                write = threads.submit(() -> Guest.run(primary.uri(), "write -P 2 0 64k"));
                stuck.awaitEntry("write");
                Guest.run(secondary.uri(), "write -P 3 1M 4k", "read -P 3 1M 4k");
                await().during(STUCK_MIN)
                        .pollInterval(Duration.ofMillis(100))
                        .untilAsserted(
                                () -> assertTrue(isRunning(pair.primaryStatus()) && isRunning(pair.secondaryStatus())));
                assertEquals(Future.State.RUNNING, write.state());
            }
            write.get();
            // The secondary's guest sees the last checkpoint.
            Guest.run(secondary.uri(), "read -P 1 0 64k");
            assertTrue(isRunning(pair.primaryStatus()) && isRunning(pair.secondaryStatus()));
        }
    }

    private static boolean isRunning(JsonNode status) {
        return status.get("state").asString().equals("running");
    }
}
