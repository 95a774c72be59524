package dev.lockstep.cli.colo;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.colo.machine.State;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.LockSupport;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// `lockstep colo resync`.
@Command(
        name = "resync",
        description = {
            "Pair a running side that lost its peer, or was promoted, with a new secondary.",
            "",
            "The disk is copied over while the guest runs; of a secondary that this side was last"
                    + " paired with, only what that lacks. The command returns once the"
                    + " secondary has taken the first of it, and `colo status` shows how far it is;"
                    + " with --wait it returns once the copy is complete. The checkpoint that ends it"
                    + " makes the new secondary one that can be promoted; until then it is not."
        },
        footer = {
            "",
            "Example:",
            "  lockstep colo resync --secondary nbd://hostc:10809/vm1 --secondary-monitor hostc:4444 \\",
            "      --monitor unix:/run/vm1.mon"
        })
final class ResyncCommand implements Callable<Integer> {
    private static final long POLL_NANOS = 100_000_000L;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Mixin
    private PeerOptions peer = new PeerOptions();

    @Option(
            names = "--force",
            description = "Copy everything, over a secondary that was promoted or is newer too. Needed where"
                    + " its disk was changed by something else, a restored backup for example.")
    private boolean force;

    @Option(
            names = "--wait",
            description = "Return when the copy is complete, with status 1 if it broke off; standard error"
                    + " shows how far it is, and how long it will take.")
    private boolean wait;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        ObjectNode arguments = Json.object()
                .put("secondary", peer.secondary.format())
                .put("secondary-monitor", peer.monitor.toString())
                .put("force", force);
        try (QmpClient client = monitor.connect()) {
            JsonNode _ = client.execute("colo-resync", arguments, MonitorOption.ANSWER_TIMEOUT);
            boolean complete = follow(client);
            System.out.printf("the copy to %s %s%n", peer.secondary.format(), complete ? "is complete" : "has begun");
        }
        return 0;
    }

    /// Returns when there is no more to wait for.
    ///
    /// @return whether the copy is complete
    /// @throws IOException if it broke off
    private boolean follow(QmpClient client) throws IOException, InterruptedException {
        SyncReport report = new SyncReport(spec.qualifiedName());
        while (true) {
            JsonNode status = client.execute("colo-status", Json.object(), MonitorOption.ANSWER_TIMEOUT);
            String state = status.path("state").asText();
            if (state.equals(State.RUNNING.label())) {
                return true;
            }
            if (!state.equals(State.SYNCING.label())) {
                throw new IOException("the copy broke off: %s; mend that and ask again"
                        .formatted(status.path("error").asText(state)));
            }
            long copied = status.path("sync").path("copiedBytes").asLong();
            if (wait && copied > 0) {
                report.tell(status.path("sync"));
            } else if (copied > 0) {
                return false;
            }
            // Nothing signals progress: it is looked at ten times a second.
            LockSupport.parkNanos(POLL_NANOS);
        }
    }
}
