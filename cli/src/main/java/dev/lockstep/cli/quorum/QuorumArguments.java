package dev.lockstep.cli.quorum;

import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Options;
import dev.lockstep.cli.common.MonitorClientOptions;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.ServiceFiles;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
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

    /// The configuration of the named quorum that the operand selects.
    private @Nullable ServerConfig named;

    boolean isJson() {
        return json;
    }

    /// Returns the options of a stopped quorum's image, with any formats above the quorum.
    Options image(String name) {
        Options image = dotted ? ImageText.parseOptions(name) : ImageText.parse(name);
        return format == null || image.find("driver") != null ? image : image.with("driver", format);
    }

    boolean isRaw() {
        return "raw".equals(format);
    }

    @Override
    protected Address defaultAddress(@Nullable ServerConfig file) {
        throw new UsageError("no quorum is specified: pass its name, the --monitor ADDRESS of its server, or a"
                + " stopped quorum, as in quorum:2/3:a.raw:b.raw:c.raw");
    }

    @Override
    protected @Nullable ServerConfig config() throws IOException {
        return named == null ? super.config() : named;
    }

    /// Returns whether the quorum has a server, and selects that if the operand is the name of a quorum of this host.
    private boolean selectServer(@Nullable String name) throws IOException {
        if (name == null) {
            return true;
        } else if (Stream.of("--monitor", "--config", "--node")
                .anyMatch(command.commandLine().getParseResult()::hasMatchedOption)) {
            throw new UsageError(
                    "pass either the name of a stopped quorum or the options for a running server, not both");
        } else if (dotted || !ServiceFiles.NAME.matcher(name).matches()) {
            return false;
        }
        Path file = ServerConfig.directory().resolve(name + ServerConfig.QUORUM_SUFFIX);
        if (!ServerConfig.quorumFiles(ServerConfig.directory()).contains(file)) {
            throw new UsageError("'%s' is not a quorum in %s: check the name, or write quorum:THRESHOLD/TOTAL:CHILD:..."
                    .formatted(name, ServerConfig.directory()));
        }
        named = ServerConfig.read(file);
        return true;
    }

    /// Waits until the quorum's server, if it has one, accepts commands.
    void awaitServer(@Nullable String name, String commandName) throws IOException, InterruptedException {
        if (selectServer(name)) {
            awaitServer(commandName).close();
        }
    }

    /// Connects to the server of a named quorum, or to that of the options if the name is null. Opens any other quorum.
    ///
    /// @param prefer the child that wins a split brain when the quorum is opened, or null
    QuorumSession open(@Nullable String name, boolean readOnly, @Nullable String prefer)
            throws IOException, InterruptedException {
        if (format != null && !isRaw() && !Formats.isFormat(format)) {
            throw new UsageError("unknown format '%s'".formatted(format));
        }
        if (selectServer(name) || name == null) {
            if (dotted || !objects.isEmpty()) {
                throw new UsageError("--image-opts and --object require the name of a quorum");
            }
            return QuorumSession.of(connect(), node, config());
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
