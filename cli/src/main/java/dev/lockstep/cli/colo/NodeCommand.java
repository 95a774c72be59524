package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.SecondaryOptions.Partner;
import dev.lockstep.colo.Side;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.file.Path;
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
            "Be one side of a pair whose two sides settle who leads.",
            "",
            "The same command runs on each host for good, with the addresses the other way round. Who"
                    + " led the pair leads again, unless the other side was promoted meanwhile. Who"
                    + " leads takes a peer that it lost on again by itself, and copies what that"
                    + " lacks. Without --arbiter a failover is your statement: `lockstep colo failover`.",
            "",
            "Two new disks: start both sides, then have the one whose disk counts lead with `lockstep"
                    + " colo failover --to latest --force`.",
            "",
            "Where both sides have led alone, neither disk is overwritten: the one that starts later"
                    + " follows without a copy, and says what to do.",
            "",
            "Once it listens it prints one line on standard output, 'ready: URI' of the guest's"
                    + " export. It ends as `colo secondary` does."
        },
        footer = {
            "",
            "Example, on the host A and the other way round on B:",
            "  lockstep colo node --name vm1 --disk vm1.raw -f raw --checkpoint-every 30 \\",
            "      --buffers buffers --durable --tls-psk keys.psk --tls-username vm1 \\",
            "      --listen A:10809 --monitor A:4444 --peer B:10809 --peer-monitor B:4444 \\",
            "      --export unix:/run/vm1.sock"
        })
final class NodeCommand implements Callable<Integer> {
    /// An [OptionFile] has put them in place by now.
    @Option(
            names = OptionFile.OPTION,
            paramLabel = "FILE",
            description = "Take the options from this file, one a line and without the dashes, as in"
                    + " 'name = vm1'. What the command line says counts more.")
    @SuppressWarnings("UnusedVariable")
    private @Nullable Path config;

    @Mixin
    private FollowerOptions follower = new FollowerOptions();

    @Option(names = "--peer", required = true, paramLabel = "ADDRESS", description = "The other side's --listen.")
    @SuppressWarnings("NullAway.Init")
    private Address peer;

    @Option(
            names = "--peer-monitor",
            required = true,
            paramLabel = "ADDRESS",
            description = "The other side's --monitor.")
    @SuppressWarnings("NullAway.Init")
    private Address peerMonitor;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        SecondaryOptions options =
                follower.options(new Partner(new NbdUri(peer, follower.name()), peerMonitor.absolute()));
        return ServerProcess.run(spec.qualifiedName(), () -> start(options));
    }

    private ServerProcess.Server start(SecondaryOptions options) throws IOException {
        Side running = Sides.node(options);
        follower.tellPorts(spec.qualifiedName(), running.status());
        return Sides.server(running, follower.metrics());
    }
}
