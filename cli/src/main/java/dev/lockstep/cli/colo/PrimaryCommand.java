package dev.lockstep.cli.colo;

import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.SyncMode;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// `lockstep colo primary`.
@Command(
        name = "primary",
        description = {
            "Run a node that is the primary of a pair. `colo node` chooses the role automatically.",
            "",
            "Replication is synchronous: a write or a flush completes when both disks have completed it. Reads come from the"
                    + " local disk. Without --mode and --checkpoint-every, the node adopts the secondary's mode.",
            "",
            "Both disks must be equal at the start. After a clean stop of both nodes, the state files prove that. Otherwise"
                    + " pass --sync full to copy this disk while the guest runs, or --sync none to confirm that they are equal.",
            "",
            "When it has joined the secondary, it prints 'ready: URI' on standard output. SIGTERM, SIGINT and the monitor's"
                    + " quit flush both disks and stop it cleanly."
        },
        footer = {
            "",
            "Example:",
            "  lockstep colo primary --name vm1 --disk P.raw --mode sync --sync full \\",
            "      --secondary 'nbd+unix:///vm1?socket=S.repl' --secondary-monitor unix:S.mon \\",
            "      --export unix:/run/vm1.sock --monitor unix:/run/vm1.mon"
        })
final class PrimaryCommand implements Callable<Integer> {
    @Mixin
    private ReplicaOptions replica = new ReplicaOptions();

    @Mixin
    private PeerOptions peer = new PeerOptions();

    @Option(
            names = "--sync",
            paramLabel = "full|none",
            description = "full: copy this disk over the secondary's. none: you confirm that both disks are equal."
                    + " Unless the state files describe both disks, full needs --force if the secondary has data that this disk lacks."
                    + " Default: start only if the state files prove that they are.")
    private SyncMode sync = SyncMode.UNSPECIFIED;

    @Option(
            names = "--auto-resync",
            description =
                    "Resynchronise a lost secondary automatically when it is back, also after a crash of this node."
                            + " A disk that may have been replaced, such as a device without a serial number, still needs --sync full.")
    private boolean autoResync;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        return replica.run(
                spec.qualifiedName(),
                builder -> builder.role(Role.PRIMARY)
                        .peer(peer.secondary, peer.monitor)
                        .sync(sync)
                        .autoResync(autoResync),
                NodeArguments.Started::nodeOnly,
                node -> {
                    if (sync == SyncMode.FULL) {
                        Sides.showProgress(spec.qualifiedName(), node);
                    }
                });
    }
}
