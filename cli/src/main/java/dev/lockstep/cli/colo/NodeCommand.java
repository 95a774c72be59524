package dev.lockstep.cli.colo;

import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// `lockstep colo node`.
@Command(
        name = "node",
        description = {
            "Run one node of a replicated pair, choosing its role automatically.",
            "",
            "Run this command on both hosts, with the local and peer addresses swapped. The last primary resumes that role"
                    + " unless its peer has been promoted since. After an outage the primary reconnects and copies only the"
                    + " out-of-sync blocks. For two new disks, start both nodes and run `lockstep colo failover` on the one"
                    + " that has the data.",
            "",
            "In sync and checkpoint mode, clients can connect to either node and stay connected through a switchover or a"
                    + " failover: the secondary forwards their requests. One host at a time may write.",
            "",
            "A primary whose disk fails hands over to the secondary. After the loss of a host, failover is automatic only"
                    + " with --arbiter. Otherwise fence the old primary, then run `lockstep colo failover`.",
            "",
            "When it accepts clients, it prints 'ready: URI' on standard output. SIGTERM, SIGINT and the monitor's quit stop"
                    + " it cleanly; with an arbiter, a primary hands over first."
        },
        footer = {
            "",
            "Example, on host A:",
            "  lockstep colo node --name vm1 --disk vm1.raw -f raw --mode sync --tls-psk keys.psk \\",
            "      --listen A:10809 --monitor A:4444 --peer B:10809 --peer-monitor B:4444 \\",
            "      --export unix:/run/vm1.sock"
        })
final class NodeCommand implements Callable<Integer> {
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
                    + " Default: 120, and no limit with --on-peer-loss stop.")
    private @Nullable Duration clientTimeout;

    @Option(
            names = "--primary-follows-writer",
            description = "Switch over to this node when its clients take over writing, as after a live migration.")
    private boolean primaryFollowsWriter;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        return replica.run(
                spec.qualifiedName(), this::addOptions, node -> secondary.reportPort(spec.qualifiedName(), node));
    }

    private void addOptions(NodeOptions.Builder builder) {
        secondary.addTo(builder);
        builder.peer(peer.absolute(), peerMonitor.absolute()).primaryFollowsWriter(primaryFollowsWriter);
        Optional.ofNullable(onDemote).ifPresent(builder::onDemote);
        Optional.ofNullable(clientTimeout).ifPresent(builder::clientTimeout);
    }
}
