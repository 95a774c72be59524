package dev.lockstep.cli.quorum;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep quorum takeover`.
@Command(
        name = "takeover",
        description = {
            "Make this host the server of the quorum NAME.",
            "",
            "A server that runs hands the quorum over. One that does not respond is fenced, and exports its images when"
                    + " it returns. The clients of the remaining hosts stay connected."
        },
        footer = {"", "Example:", "  lockstep quorum takeover vm1"})
final class TakeoverCommand implements Callable<Integer> {
    @Option(
            names = "--force",
            description = "Continue although the hosts that do not respond could serve the quorum on their own, as in a"
                    + " mirror. Make sure that they are down. The disk lacks the writes that only they have.")
    private boolean force;

    @Option(
            names = "--prefer",
            paramLabel = "CHILD",
            description = "Continue with the data of this child, as HOST:PATH, although it is outdated. The writes that"
                    + " it has missed are lost.")
    private @Nullable String prefer;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Override
    public Integer call() throws IOException, InterruptedException {
        ObjectNode request = Json.object().put("force", force);
        JsonNode result = monitor.execute("quorum-takeover", prefer == null ? request : request.put("prefer", prefer));
        String server = result.path("server").asString();
        System.out.println(
                result.has("rule")
                        ? "%s is the server now (rule %s)."
                                .formatted(server, result.path("rule").asString())
                        : server + " is the server already.");
        return 0;
    }
}
