package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Locale;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep colo failover`.
@Command(
        name = "failover",
        aliases = "promote",
        description = {
            "Promote the secondary. It becomes the primary and continues alone.",
            "",
            "Without an arbiter, you confirm with this command that the old primary is fenced and will not write again. The"
                    + " command returns when the promotion is durable. After a failover to the checkpoint, the buffers are"
                    + " committed to the disk while the guest runs. The command waits for that if they are in memory.",
            "",
            "Without --force it is rejected if the secondary is outdated or inconsistent, restarted during a session, or is"
                    + " still connected to its primary. Without an arbiter, it is also rejected if the primary may have"
                    + " continued alone, as with --on-peer-loss continue.",
            "",
            "In a new volume, run `colo promote` once on the node that has the data. Each other disk must be blank"
                    + " or a copy of it. With --force, the disks of the nodes that are running are overwritten whatever they hold."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep colo promote vm1",
            "  lockstep colo failover vm1",
            "  lockstep colo failover --to checkpoint --monitor 127.0.0.1:4444"
        })
final class FailoverCommand implements Callable<Integer> {
    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(
            names = "--to",
            paramLabel = "checkpoint|latest",
            description =
                    "latest: keep every write that the primary acknowledged; needs --force if this node's guest has"
                            + " written since the checkpoint. checkpoint: keep the last checkpoint and this node's guest's writes,"
                            + " and drop the primary's later writes. Default: latest, unless a second guest has run on this node"
                            + " or only its checkpoint is consistent.")
    private @Nullable FailoverTo to;

    @Option(names = "--force", description = "Promote the node even if data may be lost.")
    private boolean force;

    @Override
    public Integer call() throws IOException, InterruptedException {
        ObjectNode arguments = Json.object().put("force", force);
        if (to != null) {
            arguments.put("to", to.name().toLowerCase(Locale.ROOT));
        }
        JsonNode status = monitor.execute("colo-status", Json.object());
        boolean isNew = !status.hasNonNull("generation");
        JsonNode outcome = monitor.execute("colo-failover", arguments);
        if (isNew) {
            System.out.println("promoted to primary; its disk is copied to "
                    + (status.has("members") ? "the other members" : "the peer"));
            return 0;
        }
        boolean latest =
                to == FailoverTo.LATEST || outcome.path("to").asString().equals("latest");
        long dropped = outcome.path("droppedBytes").asLong();
        System.out.printf(
                "failed over to the %s%s%n",
                latest ? "latest write" : "checkpoint",
                dropped == 0 ? "" : ": %d bytes of the primary's writes are dropped".formatted(dropped));
        if (force) {
            System.err.println(Failure.name(spec.commandLine())
                    + ": after --force, the peer may have writes that never reached this node");
        }
        long lastHeardMs = outcome.path("lastHeardMs").asLong(-1);
        if (lastHeardMs >= 0) {
            System.out.printf("the old primary was last heard %d ms ago%n", lastHeardMs);
        }
        return 0;
    }
}
