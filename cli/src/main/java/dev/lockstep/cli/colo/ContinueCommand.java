package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;

/// `lockstep colo continue`.
@Command(
        name = "continue",
        description = {
            "Release the writes that a primary holds for its lost peer.",
            "",
            "You confirm with this command that the peer is switched off, and has not been promoted. The primary then"
                    + " serves without a replica, and the peer needs a resync when it returns.",
            "",
            "A peer that is only disconnected does not learn of this command. Do not fail over to it."
        },
        footer = {"", "Example:", "  lockstep colo continue vm1"})
final class ContinueCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Override
    public Integer call() throws IOException, InterruptedException {
        boolean released =
                monitor.execute("colo-continue", Json.object()).path("released").asBoolean();
        System.out.println(released ? "writes continue without the peer" : "this node holds no writes");
        return 0;
    }
}
