package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.MemberArgument;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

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

    @Option(
            names = "--member",
            paramLabel = MemberArgument.LABEL,
            description =
                    "A host that keeps a copy. Give all of them, this one included, in place of --peer, --peer-monitor,"
                            + " --listen and --monitor. More than two need --arbiter and sync mode. NAME defaults to HOST, and PORT to "
                            + MemberArgument.DEFAULT_PORT
                            + ". The member's monitor is on the next port, unless ,HOST:PORT follows."
                            + " Once the volume exists, only `lockstep colo member` changes its members.")
    private List<String> members = List.of();

    @Option(
            names = "--node",
            paramLabel = "NAME",
            description = "The --member that this node is. Default: the host name.")
    private @Nullable String node;

    @Option(
            names = "--min-replicas",
            paramLabel = "COUNT",
            description = "Hold writes while fewer copies are in sync. Default: 1 for two members, and 2 for more.")
    private @Nullable Integer minReplicas;

    @Option(
            names = "--peer",
            paramLabel = "ADDRESS",
            description = "The other node's --listen. Required without --member.")
    private @Nullable Address peer;

    @Option(
            names = "--peer-monitor",
            paramLabel = "ADDRESS",
            description = "The other node's --monitor. Required without --member.")
    private @Nullable Address peerMonitor;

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
                    + " Default: no limit if the primary holds writes for a silent peer (see --on-peer-loss) and in"
                    + " `lockstep vm`; otherwise 120.")
    private @Nullable Duration clientTimeout;

    @Spec(Spec.Target.MIXEE)
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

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
                command,
                builder -> more.accept(addTo(builder)),
                starter,
                started -> secondary.reportPort(command, started));
    }

    private NodeOptions.Builder addTo(NodeOptions.Builder builder) {
        secondary.addTo(builder);
        Optional.ofNullable(onDemote).ifPresent(builder::onDemote);
        Optional.ofNullable(clientTimeout).ifPresent(builder::clientTimeout);
        return members.isEmpty() ? addPeer(builder) : addMembers(builder);
    }

    private NodeOptions.Builder addPeer(NodeOptions.Builder builder) {
        if (node != null) {
            throw new UsageError("--node needs --member");
        }
        if (peer == null || peerMonitor == null) {
            throw new UsageError("pass --member for each host, or --peer and --peer-monitor");
        }
        Path config = spec.findOption(OptionFile.OPTION).getValue();
        if (secondary.listen() instanceof Address.Tcp listen) {
            builder.listen(PairWildcard.toBind("listen", listen, peer, config));
        }
        if (replica.monitor() instanceof Address.Tcp monitor) {
            builder.monitor(PairWildcard.toBind("monitor", monitor, peerMonitor, config));
        }
        return addPair(builder, peer.absolute(), peerMonitor.absolute());
    }

    /// A pair has no membership record, so its minimum is its policy for the loss of the peer.
    private NodeOptions.Builder addPair(NodeOptions.Builder builder, Address listen, Address monitor) {
        if (minReplicas == null) {
            return builder.peer(listen, monitor);
        }
        if (replica.hasArbiter()) {
            throw new UsageError("with --peer and --arbiter, use --on-peer-loss instead of --min-replicas, or"
                    + " `lockstep colo member min-replicas` once a member has been added");
        }
        if (minReplicas != 2 && (minReplicas != 1 || replica.onPeerLoss() == OnPeerLoss.STOP)) {
            throw new UsageError("--min-replicas must be 1 or 2 for a pair, and 2 with --on-peer-loss stop");
        }
        return builder.peer(listen, monitor).onPeerLoss(minReplicas == 2 ? OnPeerLoss.STOP : OnPeerLoss.CONTINUE);
    }

    private NodeOptions.Builder addMembers(NodeOptions.Builder builder) {
        if (peer != null || peerMonitor != null) {
            throw new UsageError("--member replaces --peer and --peer-monitor; remove those two");
        }
        List<Member> all = MemberArgument.parseAll(members);
        Member self = MemberArgument.self(all, node);
        if (secondary.listen() == null) {
            builder.listen(MemberArgument.local(self.listen()));
        }
        if (replica.monitor() == null) {
            builder.monitor(MemberArgument.local(self.monitor()));
        }
        if (all.size() == 2 && (minReplicas == null || !replica.hasArbiter())) {
            // A pair works in every mode and without an arbiter.
            Member other = all.get(1 - all.indexOf(self));
            return addPair(builder, Address.parse(other.listen()), Address.parse(other.monitor()));
        }
        Optional.ofNullable(minReplicas).ifPresent(builder::minReplicas);
        return builder.members(self.name(), all);
    }
}
