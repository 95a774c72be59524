package dev.lockstep.cli.colo;

import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// The options of a node that chooses its role automatically, which `colo node` and `vm run` share.
public final class NodeArguments {
    /// Starts the server that contains a node.
    @FunctionalInterface
    public interface Starter {
        Started start(NodeOptions options) throws IOException, InterruptedException;
    }

    /// A running node, and the life cycle of the server that contains it.
    public record Started(Side node, ServerProcess.Ending ending, ServerProcess.Closing closing) {
        /// Starts a server that is only a node.
        static Started nodeOnly(NodeOptions options) throws IOException, InterruptedException {
            Side node = ReplicaNode.start(options);
            return new Started(node, node::awaitQuit, node::close);
        }
    }

    @Mixin
    private ReplicaOptions replica = new ReplicaOptions();

    @Mixin
    private SecondaryRoleOptions secondary = new SecondaryRoleOptions();

    @Option(names = "--peer", required = true, paramLabel = "ADDRESS", description = "The other node's --listen.")
    @SuppressWarnings("NullAway.Init")
    private Address peer;

    @Option(
            names = "--peer-monitor",
            required = true,
            paramLabel = "ADDRESS",
            description = "The other node's --monitor.")
    @SuppressWarnings("NullAway.Init")
    private Address peerMonitor;

    @Option(
            names = "--on-demote",
            paramLabel = "COMMAND",
            description =
                    "A shell command that runs after this node has become the secondary, with the variables of --on-promote.")
    private @Nullable String onDemote;

    @Option(
            names = "--client-timeout",
            paramLabel = "SECONDS",
            description = "How long requests wait while no node can serve them, before they fail with EIO."
                    + " Default: 120, and no limit with --on-peer-loss stop or in `lockstep vm`.")
    private @Nullable Duration clientTimeout;

    /// Returns the value of `--export`.
    public Address export() {
        return replica.export();
    }

    SocketAccess socketAccess() {
        return replica.socketAccess();
    }

    /// Runs a server until its process ends.
    ///
    /// @param more adds the options of one command
    public int run(String command, Consumer<NodeOptions.Builder> more, Starter starter)
            throws IOException, InterruptedException {
        return replica.run(
                command, builder -> more.accept(addTo(builder)), starter, node -> secondary.reportPort(command, node));
    }

    private NodeOptions.Builder addTo(NodeOptions.Builder builder) {
        secondary.addTo(builder);
        Optional.ofNullable(onDemote).ifPresent(builder::onDemote);
        Optional.ofNullable(clientTimeout).ifPresent(builder::clientTimeout);
        return builder.peer(peer.absolute(), peerMonitor.absolute());
    }
}
