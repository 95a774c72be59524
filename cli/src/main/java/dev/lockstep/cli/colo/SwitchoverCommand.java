package dev.lockstep.cli.colo;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.LockSupport;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;

/// `lockstep colo switchover`.
@Command(
        name = "switchover",
        description = {
            "Swap the primary and the secondary of a running pair, without data loss or a resync.",
            "",
            "Run it on the primary. Both nodes must have been started with `lockstep colo node`. In sync and checkpoint mode,"
                    + " clients stay connected and their requests pause briefly. In colo mode, the clients of both nodes are"
                    + " disconnected. The exit status is 1 if the peer did not take over."
        },
        footer = {"", "Example:", "  lockstep colo switchover vm1"})
final class SwitchoverCommand implements Callable<Integer> {
    private static final long POLL_NANOS = 100_000_000L;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode status = monitor.execute("colo-status", Json.object());
        if (status.has("mode")) {
            JsonNode _ = monitor.execute("colo-switchover", Json.object());
        } else {
            switchOverByRestart();
        }
        System.out.printf(
                "%s: the peer is the primary now%n", status.path("name").asText());
        return 0;
    }

    /// Switches over a node of release 1e432fad, whose monitor ends with its role and then returns.
    private void switchOverByRestart() throws IOException, InterruptedException {
        try {
            JsonNode _ = monitor.execute("colo-switchover", Json.object());
        } catch (QmpException e) {
            throw e;
        } catch (IOException _) {
            // The monitor may end before its reply is sent.
        }
        long deadline = System.nanoTime() + MonitorOption.CONNECT_TIMEOUT.toNanos();
        while (!isSecondary()) {
            if (System.nanoTime() - deadline >= 0) {
                throw new IOException("the peer did not take over; the logs of both nodes show why");
            }
            LockSupport.parkNanos(POLL_NANOS);
        }
    }

    private boolean isSecondary() throws InterruptedException {
        try {
            return monitor.execute("colo-status", Json.object())
                    .path("role")
                    .asText()
                    .equals("secondary");
        } catch (IOException _) {
            return false;
        }
    }
}
