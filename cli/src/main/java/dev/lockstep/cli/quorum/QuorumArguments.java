package dev.lockstep.cli.quorum;

import dev.lockstep.block.open.Formats;
import dev.lockstep.cli.common.MonitorClientOptions;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// The options that select a quorum: one of a running server, or one that the command opens itself.
final class QuorumArguments extends MonitorClientOptions {
    @Option(names = "--node", paramLabel = "NAME", description = "The quorum's node, if the server has several.")
    private @Nullable String node;

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description = "The format above the quorum. With raw, a repair proceeds even if the children look like"
                    + " separately written images.")
    private @Nullable String format;

    @Option(names = "--image-opts", description = "QUORUM is a list of options, as in driver=quorum,children.0...")
    private boolean dotted;

    @Option(names = "--object", paramLabel = "TYPE,id=ID,...", description = "Define an object that QUORUM refers to.")
    private List<String> objects = List.of();

    @Option(names = "--json", description = "Print the result as JSON, and no progress.")
    private boolean json;

    @Spec(Spec.Target.MIXEE)
    @SuppressWarnings("NullAway.Init")
    private CommandSpec command;

    boolean isJson() {
        return json;
    }

    boolean isRaw() {
        return "raw".equals(format);
    }

    @Override
    protected Address defaultAddress(@Nullable ServerConfig file) {
        throw new UsageError("no quorum is specified: pass the --monitor ADDRESS of its server, or the name of a"
                + " stopped quorum, as in quorum:2/3:a.raw:b.raw:c.raw");
    }

    /// Opens the quorum with a name, or connects to the server if the name is null.
    ///
    /// @param prefer the child that wins a split brain when the quorum is opened, or null
    QuorumSession open(@Nullable String name, boolean readOnly, @Nullable String prefer)
            throws IOException, InterruptedException {
        if (format != null && !isRaw() && !Formats.isFormat(format)) {
            throw new UsageError("unknown format '%s'".formatted(format));
        }
        if (name == null) {
            if (dotted || !objects.isEmpty()) {
                throw new UsageError("--image-opts and --object require the name of a quorum");
            }
            return QuorumSession.of(connect(), node);
        }
        if (Stream.of("--monitor", "--config", "--node")
                .anyMatch(command.commandLine().getParseResult()::hasMatchedOption)) {
            throw new UsageError(
                    "pass either the name of a stopped quorum or the options for a running server, not both");
        }
        try {
            QuorumTree quorum = QuorumTree.find(dotted ? ImageText.parseOptions(name) : ImageText.parse(name));
            if (quorum == null) {
                throw new UsageError("'%s' is not a quorum: write quorum:THRESHOLD/TOTAL:CHILD:...".formatted(name));
            }
            return QuorumSession.open(quorum, objects, readOnly, prefer);
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }
}
