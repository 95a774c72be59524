package dev.lockstep.cli.hub;

import dev.lockstep.cli.common.UsageError;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;

/// Everything about a hub.
@Command(
        name = "hub",
        description = "Keep the disks of other hosts' machines, and go back to any moment of them.",
        subcommands = {
            HubServeCommand.class,
            HubQuestions.Status.class,
            HubQuestions.Points.class,
            HubQuestions.Mark.class,
            HubQuestions.Test.class,
            HubQuestions.Recover.class,
            HubQuestions.Return.class,
            HubVerifyCommand.class
        },
        footer = {
            "",
            "Examples, on the host that keeps replicas and on the one that runs the machine:",
            "  lockstep hub serve --dir /replicas --tls-certificates /etc/lockstep",
            "  lockstep agent --help",
            "then, on the first:",
            "  lockstep hub status                       what there is, and what to do",
            "  lockstep hub mark vm1 before-upgrade      give a name to this moment",
            "  lockstep hub test vm1 --at 14:03:20       try a recovery, while protection goes on",
            "  lockstep hub recover vm1 --at 14:03:20    run the machine here from that moment"
        })
public final class HubCommand implements Callable<Integer> {
    @Override
    public Integer call() {
        throw new UsageError("say what to do: serve, status, points, mark, test, recover, return or verify");
    }
}
