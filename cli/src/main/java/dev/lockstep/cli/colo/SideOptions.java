package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.DiskArgument;
import dev.lockstep.cli.common.PairTlsOptions;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.Disks.Disk;
import dev.lockstep.colo.PrimaryOptions;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.Checkpoints;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.nbd.Address;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// What both sides of a pair are started with.
final class SideOptions {
    @Option(
            names = "--name",
            required = true,
            paramLabel = "NAME",
            description = "The pair's name and that of its exports: 1 to 31 of letters, digits, '.', '_'"
                    + " and '-', a letter first. The same on both sides.")
    @SuppressWarnings("NullAway.Init")
    String name;

    @Option(
            names = "--disk",
            required = true,
            paramLabel = "[NAME[:FMT]=]IMAGE",
            description = "This side's copy of the disk: a file, a block device, or whatever else"
                    + " `lockstep nbd` serves, such as gluster://HOST/VOLUME/FILE or"
                    + " rbd:POOL/IMAGE. Of several, up to 32, each is given so with the name"
                    + " of its export, in the same order on both sides; a checkpoint or a"
                    + " failover is one of all.")
    @SuppressWarnings("NullAway.Init")
    private List<Disk> disks;

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description = "What is in it: raw, qcow2, or any other format that `lockstep nbd` reads and"
                    + " writes; it may differ from the peer's. Default: what it looks like;"
                    + " where that is raw, its guest cannot make its first sector look"
                    + " otherwise, so say raw. Once for all disks, or once for each.")
    private List<String> formats = List.of();

    @Option(
            names = "--export",
            required = true,
            paramLabel = "ADDRESS",
            description =
                    "Where this side's guest attaches: unix:PATH, HOST:PORT or [IPV6]:PORT; port 0 takes a free one.")
    @SuppressWarnings("NullAway.Init")
    Address export;

    @Option(
            names = "--monitor",
            required = true,
            paramLabel = "ADDRESS",
            description = "Where this side's QMP monitor listens.")
    @SuppressWarnings("NullAway.Init")
    Address monitor;

    @Option(
            names = "--state",
            paramLabel = "FILE",
            description = "This side's durable record: its role, generation and checkpoint. Default: the"
                    + " disk's name with .lockstep appended, beside it; must be given where"
                    + " the disk is no file of this host. Keep it with the disk: without it the pair has to be"
                    + " synchronised anew.")
    private @Nullable Path state;

    @Option(
            names = "--checkpoint-every",
            paramLabel = "SECONDS",
            description = "Take a checkpoint at least so often by itself while this side leads. Default:"
                    + " only when asked, as a VM manager needs it that drives them.")
    private @Nullable Duration checkpointEvery;

    @Option(
            names = "--on-full-buffers",
            paramLabel = "checkpoint|end",
            description = "What happens while this side leads and the buffers of its secondary fill."
                    + " checkpoint: one is taken when they are half full, and a guest that"
                    + " writes faster than that is slowed. end: the copy ends when they are"
                    + " full. Default: checkpoint with --checkpoint-every, end without.")
    private @Nullable OnFullBuffers onFullBuffers;

    @Option(
            names = "--on-peer-loss",
            paramLabel = "continue|stop",
            description = "What happens to the guest's writes when this side leads and loses its secondary."
                    + " continue (the default): they go to this disk alone. stop: they wait for a resync, or for"
                    + " the monitor's x-colo-lost-heartbeat, which lets them go on alone.")
    OnPeerLoss onPeerLoss = OnPeerLoss.CONTINUE;

    @Option(
            names = "--io-timeout",
            paramLabel = "SECONDS",
            description =
                    "How long a request to the secondary may stay unanswered before it counts as lost. Default: 10.")
    Duration ioTimeout = PrimaryOptions.IO_TIMEOUT_DEFAULT;

    @Option(
            names = "--arbiter",
            paramLabel = "etcd://[USER@]HOST:PORT,...",
            description = "Have an etcd cluster decide which side goes on when the two lose each other: this"
                    + " side, when it follows, leads by itself once its primary is gone. The"
                    + " same on both sides. Without it a failover is yours to order.")
    private @Nullable String arbiter;

    @Option(
            names = "--arbiter-password",
            paramLabel = "FILE",
            description = "The password of the arbiter's USER is in this file.")
    private @Nullable Path arbiterPassword;

    @Option(
            names = "--arbiter-certificates",
            paramLabel = "DIR",
            description = "Speak TLS with the arbiter, with the certificates in this folder: ca-cert.pem,"
                    + " and client-cert.pem with client-key.pem if it wants to see one.")
    private @Nullable Path arbiterCertificates;

    @Option(
            names = "--fence",
            paramLabel = "COMMAND",
            description = "Have the shell run this before this side leads by itself, to switch off the"
                    + " other host for example. If it fails, this side does not lead.")
    private @Nullable String fence;

    @Option(
            names = "--force",
            description =
                    "Start even where a side that was promoted, or is newer than its peer, would be" + " overwritten.")
    boolean force;

    @Option(
            names = "--insecure",
            description = "Allow a TCP address that other hosts reach without TLS. Nothing encrypts or"
                    + " authenticates what goes over it: use it on a network of your own only.")
    boolean insecure;

    @Mixin
    PairTlsOptions tls = new PairTlsOptions();

    @Mixin
    MetricsOption metrics = new MetricsOption();

    /// Which checkpoints it takes by itself.
    Checkpoints checkpoints() {
        OnFullBuffers otherwise = checkpointEvery == null ? OnFullBuffers.END : OnFullBuffers.CHECKPOINT;
        return new Checkpoints(
                Optional.ofNullable(checkpointEvery), Objects.requireNonNullElse(onFullBuffers, otherwise));
    }

    /// Who decides which side goes on without the other.
    ///
    /// @throws IllegalArgumentException if it cannot be read
    @Nullable
    ArbiterOptions arbiter() {
        if (arbiter != null) {
            return ArbiterOptions.parse(arbiter, arbiterPassword, arbiterCertificates, fence);
        }
        if (fence != null || arbiterCertificates != null || arbiterPassword != null) {
            throw new UsageError("--fence, --arbiter-password and --arbiter-certificates go with --arbiter");
        }
        return null;
    }

    /// Its disks.
    Disks disks() {

        return new Disks(DiskArgument.withFormats(disks, formats));
    }

    /// Where the durable record is.
    Path state() {
        if (state != null) {
            return state;
        }
        Path beside = disks().defaultState();
        if (beside == null) {
            throw new UsageError("%s is no regular file, so --state has to say where its record is kept"
                    .formatted(disks.getFirst().image()));
        }
        return beside;
    }
}
