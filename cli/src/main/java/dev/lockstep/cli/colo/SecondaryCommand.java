package dev.lockstep.cli.colo;

import dev.lockstep.colo.machine.Role;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Spec;

/// `lockstep colo secondary`.
@Command(
        name = "secondary",
        description = {
            "Run a node that starts as the secondary of a pair. `colo node` chooses the role automatically.",
            "",
            "The primary replicates to --listen. In colo mode, a guest at --export sees the last checkpoint plus its own"
                    + " writes; its requests fail until a primary has joined. With --mode sync or --mode checkpoint, --export"
                    + " refuses clients until this node is promoted.",
            "",
            "When it listens, it prints 'ready: URI' on standard output. SIGTERM, SIGINT and the monitor's quit stop it"
                    + " cleanly.",
            "",
            "A promoted node stays the primary when it is restarted with this command. Once a secondary has joined it,"
                    + " restart it with `lockstep colo primary` instead."
        },
        footer = {
            "",
            "With --buffers DIR the checkpoint survives a restart, with the writes that this node's",
            "guest has flushed since. With --buffers ram a restart during a session loses it, and",
            "only --force promotes the node.",
            "",
            "To stop both nodes without a later resync, stop the primary first, or both within",
            "5 seconds. A secondary that is stopped waits that long for its primary.",
            "",
            "Example:",
            "  lockstep colo secondary --name vm1 --disk S.raw --mode sync \\",
            "      --listen unix:S.repl --export unix:S.sock --monitor unix:S.mon"
        })
final class SecondaryCommand implements Callable<Integer> {
    @Mixin
    private ReplicaOptions replica = new ReplicaOptions();

    @Mixin
    private SecondaryRoleOptions secondary = new SecondaryRoleOptions();

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        return replica.run(
                spec.qualifiedName(),
                builder -> secondary.addTo(builder.role(Role.SECONDARY)),
                NodeArguments.Started::nodeOnly,
                node -> secondary.reportPort(spec.qualifiedName(), node));
    }
}
