package dev.lockstep.cli.quorum;

import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep quorum add`.
@Command(
        name = "add",
        description = {
            "Copy the disk to a further child.",
            "",
            "Clients continue meanwhile, and the child counts for no threshold until it is filled. Ctrl-C cancels the copy."
                    + " If the server stops, it continues at its next start. If CHILD is on a new host, the command prints how that joins."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep quorum add data charlie:/srv/data.raw",
            "  lockstep quorum add quorum:1/2:a.raw:b.raw c.raw"
        })
final class AddCommand extends ChangeCommand {
    @Option(
            names = "--threshold",
            paramLabel = "N",
            description = "The new threshold. By default, 1/1 becomes 1/2, 1/2 becomes 2/3, and a majority stays one.")
    private @Nullable Integer threshold;

    @Option(names = "--force", description = "Overwrite CHILD although it contains data.")
    private boolean force;

    @Parameters(
            arity = "1..2",
            paramLabel = "[QUORUM] CHILD",
            hideParamSyntax = true,
            description =
                    "The quorum, unless --monitor or --config selects it; and the new file, block"
                            + " device, HOST:PATH, NBD URI or json: name. A missing file is created, in the format of the other children.")
    private List<String> operands = List.of();

    @Override
    List<String> operands() {
        return operands;
    }

    @Override
    JsonNode change(QuorumSession session, String child) throws IOException, InterruptedException {
        session.prepare(child);
        ObjectNode request =
                request(threshold).put("target", session.path(child)).put("force", force);
        return session.runJob("quorum-add", request, !arguments.isJson());
    }

    @Override
    String summary(JsonNode quorum, String child) {
        return "Added %s. %s".formatted(child, shape(quorum));
    }
}
