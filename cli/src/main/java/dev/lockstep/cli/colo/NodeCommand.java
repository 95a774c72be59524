package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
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
            "Run one node of a replicated volume, choosing its role automatically.",
            "",
            "Run this command on each host: with a --member for each of two to five hosts, or for a pair, with the local"
                    + " and peer addresses swapped. The last primary resumes that role"
                    + " unless its peer has been promoted since. After an outage the primary reconnects and copies only the"
                    + " out-of-sync blocks. For new disks, start all nodes and run `lockstep colo promote` on the one"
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
            "      --export unix:/run/vm1.sock",
            "",
            "With three copies, on the hosts A, B and C:",
            "  lockstep colo node --name vm1 --disk vm1.raw -f raw --mode sync --tls-psk keys.psk \\",
            "      --member A --member B --member C --arbiter etcd://A:2379,B:2379,C:2379 \\",
            "      --export unix:/run/vm1.sock"
        })
final class NodeCommand implements Callable<Integer> {
    @Mixin
    private NodeArguments node = new NodeArguments();

    @Option(
            names = "--primary-follows-writer",
            description = "Switch over to this node when its clients take over writing, as after a live migration.")
    private boolean primaryFollowsWriter;

    @Option(
            names = "--fence-delay",
            paramLabel = "SECONDS",
            description = "If the primary's host responds and its node does not, wait this long before --fence runs."
                    + " A node that is restarted meanwhile is not fenced. Default: 10.")
    private @Nullable Duration fenceDelay;

    @Option(
            names = "--verify-every",
            paramLabel = "TIME",
            converter = Converters.Interval.class,
            description =
                    "In place of --scrub-interval: the pause between scrubs that report an outvoted copy, and do not rewrite it.")
    private @Nullable Duration verifyEvery;

    @Mixin
    private VhostUserOption vhostUser = new VhostUserOption();

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        return node.run(spec.qualifiedName(), this::addTo, this::start);
    }

    private NodeArguments.Started start(NodeOptions options) throws IOException, InterruptedException {
        ReplicaNode started = ReplicaNode.start(options);
        vhostUser.serve(started::serve, node.socketAccess(), started::close);
        return new NodeArguments.Started(started, started::awaitQuit, started::close);
    }

    private void addTo(NodeOptions.Builder builder) {
        builder.primaryFollowsWriter(primaryFollowsWriter);
        if (verifyEvery != null && spec.findOption("--scrub-interval").getValue() != null) {
            throw new UsageError("--verify-every replaces --scrub-interval; remove one of them");
        }
        Optional.ofNullable(verifyEvery).ifPresent(builder::verifyEvery);
        Optional.ofNullable(fenceDelay).ifPresent(builder::fenceDelay);
    }
}
