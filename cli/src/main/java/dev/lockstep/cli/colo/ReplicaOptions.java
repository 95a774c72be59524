package dev.lockstep.cli.colo;

import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.cli.common.Converters.Bytes;
import dev.lockstep.cli.common.DiskArgument;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cli.common.Log;
import dev.lockstep.cli.common.PairTlsOptions;
import dev.lockstep.cli.common.ScrubOptions;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.Disks.Disk;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// The options that every node of a pair takes.
final class ReplicaOptions {
    @Option(
            names = "--name",
            required = true,
            paramLabel = "NAME",
            description = "The name of the pair and of its export, the same on both nodes: 1 to 31 letters, digits,"
                    + " '.', '_' and '-', starting with a letter.")
    @SuppressWarnings("NullAway.Init")
    private String name;

    @Option(
            names = "--disk",
            required = true,
            paramLabel = "[NAME[:FMT]=]IMAGE",
            description = "This node's copy of the disk: a file, a block device, or any other image that `lockstep nbd`"
                    + " serves, such as rbd:POOL/IMAGE. For several disks (up to 32), give each the name of its export,"
                    + " in the same order on both nodes. Checkpoints and failovers cover all of them.")
    @SuppressWarnings("NullAway.Init")
    private List<Disk> disks;

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description =
                    "The image format, such as raw or qcow2; once for all disks or once for each. It may differ from"
                            + " the peer's. Default: raw for *.raw and with --key-file, or else probed. A probed raw image rejects writes that would make it look like"
                            + " another format, so pass -f raw.")
    private List<String> formats = List.of();

    @Option(
            names = "--mode",
            paramLabel = "sync|checkpoint|colo",
            description =
                    "The same on both nodes. sync: a synchronous mirror. checkpoint: the secondary can also roll back"
                            + " to the last checkpoint. colo: a second guest runs on the secondary, and a VM manager takes the"
                            + " checkpoints. Default: checkpoint with --checkpoint-every, otherwise sync.")
    private @Nullable Mode mode;

    @Option(
            names = "--export",
            required = true,
            paramLabel = "ADDRESS",
            description =
                    "Where this host's clients connect: unix:PATH, HOST:PORT or [IPV6]:PORT. Port 0 takes a free port.")
    @SuppressWarnings("NullAway.Init")
    private Address export;

    @Option(
            names = "--monitor",
            paramLabel = "ADDRESS",
            description = "Where this node's QMP monitor listens. Required without --member.")
    private @Nullable Address monitor;

    @Option(
            names = "--state",
            paramLabel = "FILE",
            description =
                    "The state file, which holds the node's role, generation and epoch. Default: the disk's name with"
                            + " .lockstep appended. Required if the disk is not a regular file. If the file is lost, the node needs a full resync.")
    private @Nullable Path state;

    @Option(
            names = "--checkpoint-every",
            paramLabel = "SECONDS",
            description = "As the primary, take a checkpoint at least this often. Only in checkpoint mode.")
    private @Nullable Duration checkpointEvery;

    @Option(
            names = "--on-full-buffers",
            paramLabel = "checkpoint|end",
            description =
                    "What the primary does when the secondary's buffers fill. checkpoint: take a checkpoint when they are half"
                            + " full, and slow a guest that writes faster. end: stop replicating when they are full."
                            + " Default: checkpoint in checkpoint mode, end in colo mode.")
    private @Nullable OnFullBuffers onFullBuffers;

    @Option(
            names = "--on-peer-loss",
            paramLabel = "wait|continue|stop",
            description = "What the primary does with writes when it loses the secondary. wait (the default): hold them"
                    + " while the secondary is silent, but not if it has stopped cleanly or its disk has failed."
                    + " With --arbiter or in colo mode, wait is the same as continue. continue: write to the local"
                    + " disk alone; without an arbiter, a failover then needs --force. stop: hold them whenever"
                    + " there is no secondary. `lockstep colo continue` releases held writes.")
    private OnPeerLoss onPeerLoss = OnPeerLoss.WAIT;

    @Option(
            names = "--heartbeat-timeout",
            paramLabel = "SECONDS",
            description = "How long the peer may be silent before it counts as lost; at least 0.5. Default: 1.")
    private @Nullable Duration heartbeatTimeout;

    @Option(
            names = "--io-timeout",
            paramLabel = "SECONDS",
            description =
                    "How long a request may stay unanswered before the secondary counts as lost, or the local disk as failed. Default: 10.")
    private Duration ioTimeout = NodeOptions.IO_TIMEOUT_DEFAULT;

    @Option(
            names = "--resync-rate",
            paramLabel = "BYTES",
            description = "As the primary, copy at most this many bytes per second in a resync, such as 50M."
                    + " `lockstep colo resync --rate` changes it while the node runs. Default: 0, for no limit.")
    private Bytes resyncRate = new Bytes(0);

    @Option(
            names = "--arbiter",
            paramLabel = "etcd://[USER@]HOST:PORT,...",
            description =
                    "Fail over automatically: this etcd cluster decides which node continues when the two lose each"
                            + " other. The same on both nodes.")
    private @Nullable String arbiter;

    @Option(
            names = "--arbiter-password",
            paramLabel = "FILE",
            description = "A file with the password of the arbiter's USER.")
    private @Nullable Path arbiterPassword;

    @Option(
            names = "--arbiter-certificates",
            paramLabel = "DIR",
            description =
                    "Use TLS with the arbiter. DIR contains ca-cert.pem and, if etcd requires a client certificate,"
                            + " client-cert.pem and client-key.pem.")
    private @Nullable Path arbiterCertificates;

    @Option(
            names = "--fence",
            paramLabel = "COMMAND",
            description =
                    "A shell command that runs before an automatic failover, for example to power off the other host."
                            + " If it fails, this node is not promoted.")
    private @Nullable String fence;

    @Option(
            names = "--force",
            description =
                    "Allow the next resync to overwrite the secondary's disk even if it has writes that the primary"
                            + " lacks, or is a new or replaced disk with data. That data is lost.")
    private boolean force;

    @Option(
            names = "--insecure",
            description =
                    "Allow TCP addresses that other hosts can reach without TLS. The traffic is then neither encrypted"
                            + " nor authenticated, so use this only on a private network.")
    private boolean insecure;

    @Mixin
    private ScrubOptions scrub = new ScrubOptions();

    @Mixin
    private PairTlsOptions tls = new PairTlsOptions();

    @Mixin
    private KeyFileOption keyFile = new KeyFileOption();

    @Mixin
    private MetricsOption metrics = new MetricsOption();

    @Mixin
    private SocketAccess socketAccess = new SocketAccess();

    SocketAccess socketAccess() {
        return socketAccess;
    }

    Address export() {
        return export;
    }

    @Nullable
    Address monitor() {
        return monitor;
    }

    boolean hasArbiter() {
        return arbiter != null;
    }

    OnPeerLoss onPeerLoss() {
        return onPeerLoss;
    }

    /// Runs a node until its process ends.
    ///
    /// @param more adds the options of one command
    /// @param started runs when the node serves
    int run(String command, Consumer<NodeOptions.Builder> more, NodeArguments.Starter starter, Consumer<Side> started)
            throws IOException, InterruptedException {
        socketAccess.check(export instanceof Address.Unix);
        EncryptionKey key = keyFile.read(Disks.files(disks));
        NodeOptions options = UsageError.checked(() -> {
            NodeOptions.Builder builder = builder().key(key);
            more.accept(builder);
            return builder.build();
        });
        Log.neverBlock();
        return ServerProcess.run(command, () -> {
            NodeArguments.Started server = starter.start(options);
            socketAccess.applyTo(List.of(export), server.closing());
            Side node = server.node();
            started.accept(node);
            if (monitor != null) {
                Sides.printPort(command, "--monitor", monitor, node.status().monitor());
            }
            metrics.serve(node::execute, server.closing());
            return new ServerProcess.Server(Sides.readyLine(node.guestExports()), server.ending(), server.closing());
        });
    }

    private NodeOptions.Builder builder() {
        NodeOptions.Builder builder = NodeOptions.builder(name, disks())
                .export(export.absolute())
                .state(state())
                .onPeerLoss(onPeerLoss)
                .ioTimeout(ioTimeout)
                .resyncRate(resyncRate.count())
                .scrub(scrub.settings())
                .arbiter(arbiter())
                .force(force)
                .insecure(insecure)
                .tls(tls.tls());
        Optional.ofNullable(monitor).map(Address::absolute).ifPresent(builder::monitor);
        Optional.ofNullable(mode).ifPresent(builder::mode);
        Optional.ofNullable(checkpointEvery).ifPresent(builder::checkpointEvery);
        Optional.ofNullable(onFullBuffers).ifPresent(builder::onFullBuffers);
        Optional.ofNullable(heartbeatTimeout).ifPresent(builder::heartbeatTimeout);
        return builder;
    }

    private @Nullable ArbiterOptions arbiter() {
        if (arbiter != null) {
            return ArbiterOptions.parse(arbiter, arbiterPassword, arbiterCertificates, fence);
        }
        if (fence != null || arbiterCertificates != null || arbiterPassword != null) {
            throw new UsageError("--fence, --arbiter-password and --arbiter-certificates need --arbiter");
        }
        return null;
    }

    private Disks disks() {
        return new Disks(DiskArgument.withFormats(disks, formats).stream()
                .map(it -> new Disk(it.name(), it.image(), keyFile.formatOf(it.image(), it.format())))
                .toList());
    }

    private Path state() {
        Path file = state != null ? state : disks().defaultState();
        if (file == null) {
            throw new UsageError("%s is not a regular file, so pass --state FILE for its state file"
                    .formatted(disks.getFirst().image()));
        }
        return file;
    }
}
