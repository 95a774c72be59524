package dev.lockstep.cli.quorum;

import dev.lockstep.backup.Interruption;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A command that changes a quorum with one job, and takes one operand after the optional quorum.
abstract class ChangeCommand implements Callable<Integer> {
    @Mixin
    QuorumArguments arguments = new QuorumArguments();

    abstract List<String> operands();

    /// Runs the job, and returns the quorum's status.
    abstract JsonNode change(QuorumSession session, String operand) throws IOException, InterruptedException;

    /// Returns the last line of the output.
    abstract String summary(JsonNode quorum, String operand);

    @Override
    public final Integer call() throws IOException, InterruptedException {
        List<String> operands = operands();
        if (operands.size() > 2) {
            throw new UsageError("too many arguments: only the quorum may precede '%s'".formatted(operands.get(1)));
        }
        try (Interruption _ = new Interruption();
                QuorumSession session =
                        arguments.open(operands.size() == 2 ? operands.getFirst() : null, false, null)) {
            JsonNode quorum = change(session, operands.getLast());
            if (!arguments.isJson() && !quorum.path("healthy").asBoolean()) {
                System.out.println(QuorumText.status(quorum));
            }
            System.out.println(arguments.isJson() ? Json.text(quorum) : summary(quorum, operands.getLast()));
            return 0;
        }
    }

    /// Returns the arguments of a job with an optional threshold.
    static ObjectNode request(@Nullable Integer threshold) {
        return threshold == null ? Json.object() : Json.object().put("threshold", threshold);
    }

    /// Describes the threshold after a change of the children.
    static String shape(JsonNode quorum) {
        String text = "The threshold is %s of %d."
                .formatted(
                        quorum.path("vote-threshold"), quorum.path("children").size());
        return quorum.path("state-files").isEmpty()
                ? text + " The quorum has no state file, so start it as "
                        + quorum.path("name").asString()
                : text;
    }
}
