package dev.lockstep.cli.vm;

import dev.lockstep.cli.colo.NodeArguments;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.vm.Supervisor;
import dev.lockstep.colo.vm.VmOptions;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import picocli.CommandLine.Spec;

/// `lockstep vm run`.
@Command(
        name = "run",
        showEndOfOptionsDelimiterInUsageHelp = true,
        description = {
            "Run the storage and the QEMU of a fault-tolerant virtual machine on this host.",
            "",
            "Run this command on both hosts, with the local and peer addresses swapped; the word run may be omitted."
                    + " The guest boots on the primary, and is protected once the disks are in sync. For a new pair, run"
                    + " `lockstep vm promote` once on the host whose disks have the data.",
            "",
            "It needs QEMU 11.1 or later for x86 on both hosts. Each disk becomes a block node with the name of its"
                    + " export, and a virtio disk unless one of your devices has drive=NAME or the machine has pflash1=NAME. The buffers are in memory"
                    + " unless --buffers names a directory.",
            "",
            "SIGTERM, SIGINT and the monitor's quit move a protected guest to the other host, and power an unprotected"
                    + " one off."
        },
        footer = {
            "",
            "Example:",
            "  lockstep vm --config /etc/lockstep/vm1.pair -- qemu-system-x86_64 -m 2G -nodefaults \\",
            "      -netdev tap,id=net,ifname=tap0,script=no -device virtio-net-pci,netdev=net"
        })
final class VmRunCommand implements Callable<Integer> {
    /// The values of `--network`.
    enum Network {
        BUFFER,
        NONE
    }

    @Option(
            names = OptionFile.OPTION,
            paramLabel = "FILE",
            description =
                    "Read options from FILE, one per line and without the dashes. The command line takes precedence.")
    @SuppressWarnings("UnusedVariable")
    private @Nullable Path config;

    @Option(
            names = "--checkpoint-interval",
            paramLabel = "SECONDS",
            description = "The longest time between two checkpoints. Network output causes earlier ones. Default: 1.")
    private Duration checkpointInterval = Duration.ofSeconds(1);

    @Option(
            names = "--network",
            paramLabel = "buffer|none",
            description =
                    "When the frames of a protected guest are sent. buffer (the default): hold each outgoing frame until"
                            + " the next checkpoint has committed. none: send frames at once, so clients can see replies that a failover takes back,"
                            + " and TCP connections can break.")
    private Network network = Network.BUFFER;

    @Option(
            names = "--guest-timeout",
            paramLabel = "SECONDS",
            description =
                    "How long a QEMU or a checkpoint may make no progress before it counts as failed. Default: 5.")
    private Duration guestTimeout = Duration.ofSeconds(5);

    @Option(
            names = "--shutdown-timeout",
            paramLabel = "SECONDS",
            description = "How long the guest has to power off before it is killed. Default: 60.")
    private Duration shutdownTimeout = Duration.ofMinutes(1);

    @Option(
            names = "--run-dir",
            paramLabel = "DIR",
            description =
                    "Where the sockets console and qmp appear while the guest runs on this host. Default: the path"
                            + " of --export with .vm appended.")
    private @Nullable Path runDirectory;

    @Mixin
    private NodeArguments node = new NodeArguments();

    @Parameters(
            arity = "1..*",
            paramLabel = "QEMU",
            description = "QEMU's command line, without disks and migration options.")
    private List<String> qemu = List.of();

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        VmOptions vm = options();
        return node.run(spec.qualifiedName(), NodeOptions.Builder::supervised, storage -> {
            Supervisor supervisor = Supervisor.start(storage, vm);
            return new NodeArguments.Started(supervisor.node(), supervisor::awaitQuit, supervisor::close);
        });
    }

    private VmOptions options() {
        if (!(node.export() instanceof Address.Unix(Path export))) {
            throw new UsageError("QEMU connects to --export on this host; pass unix:PATH instead of " + node.export());
        }
        Path directory = runDirectory != null ? runDirectory : Path.of(export + ".vm");
        return UsageError.checked(() -> new VmOptions(
                qemu,
                directory.toAbsolutePath(),
                checkpointInterval,
                guestTimeout,
                shutdownTimeout,
                network == Network.BUFFER));
    }
}
