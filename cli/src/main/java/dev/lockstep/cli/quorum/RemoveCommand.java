package dev.lockstep.cli.quorum;

import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;

/// `lockstep quorum remove`.
@Command(
        name = "remove",
        description = {
            "Remove a child, which may be dead or absent.",
            "",
            "Clients continue meanwhile. A child with the only copy of a write is not removed. The image keeps its data, but"
                    + " the quorum no longer uses it, even if the start command still names it."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep quorum remove data /mnt/c/data.raw",
            "  lockstep quorum remove quorum:2/3:a.raw:b.raw:c.raw c.raw"
        })
final class RemoveCommand extends ChangeCommand {
    @Option(
            names = "--threshold",
            paramLabel = "N",
            description = "The new threshold. By default, 2/3 becomes 1/2, and any other majority stays one.")
    private @Nullable Integer threshold;

    @Parameters(
            arity = "1..2",
            paramLabel = "[QUORUM] CHILD",
            hideParamSyntax = true,
            description = "The quorum, unless --monitor or --config selects it; and the child to remove.")
    private List<String> operands = List.of();

    @Override
    List<String> operands() {
        return operands;
    }

    @Override
    JsonNode change(QuorumSession session, String child) throws IOException, InterruptedException {
        return session.runJob("quorum-remove", request(threshold).put("child", session.child(child)), false);
    }

    @Override
    String summary(JsonNode quorum, String child) {
        return "Removed %s. %s".formatted(child, shape(quorum));
    }
}
