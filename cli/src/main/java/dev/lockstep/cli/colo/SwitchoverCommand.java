package dev.lockstep.cli.colo;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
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
            "Have the two sides of a running pair change places, with nothing lost.",
            "",
            "Ask the side that leads; both were started with `lockstep colo node`. Its guest's"
                    + " connections end with every write on both disks, and the other side serves as"
                    + " soon as that is so. The command returns when this side is back, as the one"
                    + " that follows."
        },
        footer = {"", "Example:", "  lockstep colo switchover --monitor unix:/run/vm1.mon"})
final class SwitchoverCommand implements Callable<Integer> {
    private static final long POLL_NANOS = 100_000_000L;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Override
    public Integer call() throws IOException, InterruptedException {
        System.out.printf(
                "%s: the other side leads%n", handOver(monitor).path("name").asText());
        return 0;
    }

    /// Has the other side lead.
    ///
    /// @return the status of this one once it is back
    static JsonNode handOver(MonitorOption monitor) throws IOException, InterruptedException {
        try (QmpClient client = monitor.connect()) {
            begin(client);
        }
        JsonNode status = awaitReturn(monitor);
        if (!status.path("role").asText().equals("secondary")) {
            throw new IOException("the other side did not take over, and this one leads again; its log says why");
        }
        return status;
    }

    /// The side that led may end before its answer is out.
    private static void begin(QmpClient client) throws QmpException, InterruptedException {
        try {
            JsonNode _ = client.execute("colo-switchover", Json.object(), MonitorOption.CONNECT_TIMEOUT);
        } catch (QmpException e) {
            throw e;
        } catch (IOException _) {
            // Its return tells.
        }
    }

    /// The monitor ends with the side that led, and comes back with the one that follows.
    private static JsonNode awaitReturn(MonitorOption monitor) throws IOException, InterruptedException {
        long deadline = System.nanoTime() + MonitorOption.CONNECT_TIMEOUT.toNanos();
        while (true) {
            try {
                JsonNode status = monitor.execute("colo-status", Json.object());
                boolean changing = status.path("state").asText().equals("running");
                if (!changing || status.path("role").asText().equals("secondary")) {
                    return status;
                }
            } catch (IOException e) {
                if (System.nanoTime() - deadline >= 0) {
                    throw e;
                }
            }
            LockSupport.parkNanos(POLL_NANOS);
        }
    }
}
