package dev.lockstep.cli.colo;

import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.Side;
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
            "Stand by with a copy of a primary's disk, ready to take over.",
            "",
            "The primary writes to the export at --listen. What it overwrites is saved first, so that"
                    + " this side's guest, at --export, sees exactly the last checkpoint plus its own"
                    + " writes, and a failover can go back to it. Both exports are called --name."
                    + " Until a primary has joined, the guest's reads and writes fail.",
            "",
            "Once it listens it prints one line on standard output, 'ready: URI' of the guest's"
                    + " export. SIGTERM, SIGINT or the monitor's quit flush, store and end it with"
                    + " status 0. Started again after a failover, it serves on as the primary that it"
                    + " became. If it was given a secondary since, it waits for a primary instead,"
                    + " and says so: `lockstep colo primary` with its disk serves on then."
        },
        footer = {
            "",
            "What survives: the disk and its record, always. With --durable so do the buffers: a",
            "restart, or the host's, holds exactly the last checkpoint, and what its own guest",
            "flushed since; `failover --to checkpoint` works as before. Without it, in a folder as",
            "in memory, a restart during a session has lost the checkpoint, the record says so, and",
            "only --force promotes what is left.",
            "",
            "To stop both sides, stop them within 5 seconds, or the primary first. It leaves with a last",
            "checkpoint, and the two go on later without a copy. A secondary that is told to stop while",
            "its primary runs waits so long for it; then the primary goes on alone.",
            "",
            "Example:",
            "  lockstep colo secondary --name vm1 --disk S.raw --buffers ram \\",
            "      --listen 127.0.0.1:10809 --export unix:/run/vm1.sock --monitor 127.0.0.1:4444"
        })
final class SecondaryCommand implements Callable<Integer> {
    @Mixin
    private FollowerOptions follower = new FollowerOptions();

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        SecondaryOptions options = follower.options(null);
        return ServerProcess.run(spec.qualifiedName(), () -> start(options));
    }

    private ServerProcess.Server start(SecondaryOptions options) throws IOException {
        Side running = Sides.secondary(options);
        follower.tellPorts(spec.qualifiedName(), running.status());
        return Sides.server(running, follower.metrics());
    }
}
