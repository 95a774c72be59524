package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.Converters.Bytes;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep colo resync`.
@Command(
        name = "resync",
        description = {
            "Reconnect a degraded primary to a secondary and resynchronise it.",
            "",
            "Run it on the primary. Without --secondary and --secondary-monitor, the node uses its last or configured"
                    + " peer. The previous peer receives only the out-of-sync blocks, and any other secondary the whole"
                    + " disk. An interrupted resync resumes. Clients keep running.",
            "",
            "The command returns once the copy has begun; `colo status` shows its progress. The secondary is"
                    + " inconsistent until the copy is complete."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep colo resync --wait vm1",
            "  lockstep colo resync --rate 50M vm1",
            "  lockstep colo resync --secondary nbd://hostc:10809/vm1 --secondary-monitor hostc:4444 \\",
            "      --monitor unix:/run/vm1.mon"
        })
final class ResyncCommand implements Callable<Integer> {
    private static final long POLL_NANOS = 100_000_000L;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(
            names = "--secondary",
            paramLabel = "URI",
            description = PeerOptions.SECONDARY_HELP + " Default: the node's last or configured peer.")
    private @Nullable NbdUri secondary;

    @Option(
            names = "--secondary-monitor",
            paramLabel = "ADDRESS",
            description = "The secondary's --monitor. Required with --secondary.")
    private @Nullable Address secondaryMonitor;

    @Option(
            names = "--force",
            description =
                    "Copy the whole disk, even over a secondary that was promoted or has newer data, which is then lost."
                            + " It also erases a new or replaced disk that is neither blank nor a copy.")
    private boolean force;

    @Option(
            names = {"--rate", "--resync-rate"},
            paramLabel = "BYTES",
            description = "Replace the node's --resync-rate until it stops: bytes per second, or 0 for no limit."
                    + " A resync in progress continues at the new rate.")
    private @Nullable Bytes rate;

    @Option(
            names = "--wait",
            description =
                    "Wait until the copy is complete, and print its progress on standard error. The exit status is 1 if it fails.")
    private boolean wait;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        ObjectNode arguments = Json.object().put("force", force);
        if (secondary != null && secondaryMonitor != null) {
            arguments.put("secondary", secondary.format()).put("secondary-monitor", secondaryMonitor.toString());
        } else if (secondary != null || secondaryMonitor != null) {
            throw new UsageError("pass both --secondary and --secondary-monitor, or neither to use the node's peer");
        }
        try (PrimaryMonitor primary = PrimaryMonitor.connect(monitor)) {
            QmpClient client = primary.client();
            if (primary.hasMembers() && secondary != null) {
                throw new UsageError("--secondary is only for a pair; run `lockstep colo member add` instead");
            }
            if (rate != null) {
                String state = setRate(client, rate.count());
                if (state.equals(State.DEGRADED.label()) || force || secondary != null) {
                    start(client, arguments);
                } else if (!wait || !state.equals(State.SYNCING.label())) {
                    return 0;
                }
            } else {
                start(client, arguments);
            }
            if (primary.hasMembers()) {
                if (wait) {
                    JsonNode _ = RunningPair.await(
                            spec.qualifiedName(), () -> primary.execute("colo-status", Json.object()));
                }
                System.out.println(
                        wait ? "all members are in sync" : "the primary reconnects to each member that has no session");
                return 0;
            }
            boolean complete = awaitCopy(client);
            System.out.printf(
                    "the copy to %s %s%n",
                    secondary == null ? "the peer" : secondary.format(), complete ? "is complete" : "has begun");
        }
        return 0;
    }

    private static void start(QmpClient client, ObjectNode arguments) throws IOException, InterruptedException {
        JsonNode _ = client.execute("colo-resync", arguments, MonitorOption.ANSWER_TIMEOUT);
    }

    /// Sets the node's rate, and returns its state.
    private static String setRate(QmpClient client, long bytesPerSecond) throws IOException, InterruptedException {
        JsonNode _ = client.execute(
                "colo-set-resync-rate", Json.object().put("rate", bytesPerSecond), MonitorOption.ANSWER_TIMEOUT);
        System.out.println(
                bytesPerSecond == 0
                        ? "the resync rate is not limited"
                        : "the resync rate is limited to %d bytes per second".formatted(bytesPerSecond));
        return client.execute("colo-status", Json.object(), MonitorOption.ANSWER_TIMEOUT)
                .path("state")
                .asString();
    }

    /// Waits until the copy has begun or, with `--wait`, is complete.
    ///
    /// @return whether the copy is complete
    /// @throws IOException if the copy failed
    private boolean awaitCopy(QmpClient client) throws IOException, InterruptedException {
        SyncReport report = new SyncReport(spec.qualifiedName());
        while (true) {
            JsonNode status = client.execute("colo-status", Json.object(), MonitorOption.ANSWER_TIMEOUT);
            String state = status.path("state").asString();
            if (state.equals(State.RUNNING.label())) {
                return true;
            }
            if (!state.equals(State.SYNCING.label())) {
                throw new IOException("the resync failed: %s; fix the cause and run the command again"
                        .formatted(status.path("error").asString(state)));
            }
            long copied = status.path("sync").path("copiedBytes").asLong();
            if (wait && copied > 0) {
                report.print(status.path("sync"));
            } else if (copied > 0) {
                return false;
            }
            // There is no progress event, so the status is polled.
            LockSupport.parkNanos(POLL_NANOS);
        }
    }
}
