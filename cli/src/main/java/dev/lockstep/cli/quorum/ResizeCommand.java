package dev.lockstep.cli.quorum;

import dev.lockstep.block.open.Numbers;
import dev.lockstep.block.open.Options;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import picocli.CommandLine.Command;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep quorum resize`.
@Command(
        name = "resize",
        description = {
            "Grow the disk on all children.",
            "",
            "Files grow by themselves, also behind `lockstep nbd --resize`. Enlarge a block device or any other export first."
                    + " The added range is zeroed, and a child that is away grows when it returns.",
            "",
            "A named quorum disconnects its clients, so that they reconnect with the new size. The clients of any other server see it when they next connect. If the resize is interrupted, repeat it"
                    + " with the full size."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep quorum resize data 20G",
            "  lockstep quorum resize quorum:2/3:a.raw:b.raw:c.raw +1G"
        })
final class ResizeCommand extends ChangeCommand {

    @Parameters(
            arity = "1..2",
            paramLabel = "[QUORUM] SIZE",
            hideParamSyntax = true,
            description = "The quorum, unless --monitor or --config selects it; and the new size in bytes, or"
                    + " with the suffix K, M, G or T. +SIZE adds to the present size.")
    private List<String> operands = List.of();

    @Override
    List<String> operands() {
        return operands;
    }

    @Override
    JsonNode change(QuorumSession session, String size) throws IOException, InterruptedException {
        if (session.isLocal()) {
            openFormats(session, arguments.image(operands.getFirst()));
        }
        boolean isRelative = size.startsWith("+");
        long before =
                isRelative ? session.quorums().path(0).path("virtual-size").asLong() : 0;
        long bytes;
        try {
            bytes = Math.addExact(before, Numbers.bytes(size.substring(isRelative ? 1 : 0)));
        } catch (IllegalArgumentException | ArithmeticException _) {
            throw new UsageError(
                    "'%s' is not a size: write a number with K, M, G or T, as in 20G or +1G".formatted(size));
        }
        return session.runJob("quorum-resize", Json.object().put("size", bytes), !arguments.isJson());
    }

    /// Opens the layers above a stopped quorum, because the size is that of the highest.
    ///
    /// @return the node name of the image
    private static String openFormats(QuorumSession session, Options image) throws IOException, InterruptedException {
        if (!(image.find("file") instanceof Options file)) {
            return Objects.requireNonNull(session.node());
        }
        String below = openFormats(session, file);
        if (image.find("driver") == null) {
            return below;
        }
        String name = "above" + below.replace("#", "");
        ObjectNode layer =
                (ObjectNode) JsonOptions.json(image.with("file", below).with("node-name", name));
        JsonNode _ = session.monitor().execute("blockdev-add", layer);
        return name;
    }

    @Override
    String summary(JsonNode quorum, String size) {
        return "The disk has %d bytes.".formatted(quorum.path("virtual-size").asLong());
    }
}
