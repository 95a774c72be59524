package dev.lockstep.cli.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;
import tools.jackson.databind.JsonNode;

/// `lockstep backup run`.
@Command(
        name = "run",
        footer = {
            "",
            "Examples:",
            "  lockstep backup run --monitor unix:qmp.sock --repo /backups/vm1",
            "  lockstep backup run --volume vm1 --repo /backups/vm1   a volume of a cluster, on any host"
        },
        description = {
            "Back up all disks of a server at one point in time, while they are in use.",
            "",
            "The first backup is full. Later ones copy only what a dirty bitmap has recorded. If the bitmap cannot be used, the backup is full and the reason is printed."
        })
final class RunCommand extends RepositoryCommand.WithKey {
    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(
            names = "--disk",
            paramLabel = "NAME",
            description =
                    "Back up this export ID or node; repeatable. Default: every export, including the images and kept overlays that have no client.")
    private List<String> disks = new ArrayList<>();

    @Option(names = "--full", description = "Take a full backup even if an incremental one is possible.")
    private boolean full;

    @Option(
            names = "--speed",
            paramLabel = "BYTES",
            description = "Copy at most this many bytes per second from each disk, or from a pair. Default: no limit.")
    private Converters.Bytes speed = new Converters.Bytes(0);

    @Option(
            names = "--skip-secondary",
            description =
                    "On the secondary of a pair, or a host that does not serve its quorum, do nothing and exit with status 0, so that all hosts can have the same timer. A --volume is backed up from any host.")
    private boolean skipSecondary;

    @Option(
            names = "--no-create",
            description = "Fail if the repository does not exist, as when its file system is not mounted.")
    private boolean noCreate;

    @Option(
            names = "--same-disk",
            description = "Confirm that a disk which was moved or replaced continues the backups of its name.")
    private boolean sameDisk;

    @Option(
            names = "--assume-unchanged",
            description =
                    "Confirm that no other program writes to a backing device, backing export or qcow2 data file.")
    private boolean assumeUnchanged;

    @Option(names = "--compress", description = "Compress the new images with zstd.")
    private boolean compress;

    @Option(names = "--encrypt", description = "Encrypt the new images with LUKS, under the key in --key-file.")
    private boolean encrypt;

    @Option(
            names = "--decrypt",
            description = "Allow the backup of an encrypted disk without --encrypt, as plain text.")
    private boolean decrypt;

    @Option(
            names = "--freeze",
            paramLabel = "COMMAND",
            description =
                    "A shell command that flushes and suspends the guest's writes. If it fails or takes more than 30 seconds, no backup is taken.")
    private @Nullable String freeze;

    @Option(
            names = "--thaw",
            paramLabel = "COMMAND",
            description =
                    "A shell command that resumes the guest's writes. It runs as soon as the backup has started, and also after a failure.")
    private @Nullable String thaw;

    @Option(
            names = "--listen",
            paramLabel = "ADDRESS",
            description =
                    "Where the server connects to deliver the data: HOST:PORT or unix:PATH. Default: a free port on 127.0.0.1, or with a TLS monitor on another host, on the interface that faces it.")
    private @Nullable Address listen;

    @Option(
            names = "--insecure",
            description = "Allow a --listen address that other hosts can reach, even if the data cannot be protected.")
    private boolean insecure;

    @Override
    void execute() throws IOException, InterruptedException {
        Address source = monitor.volumePrimary();
        boolean skipsOtherHosts =
                skipSecondary && !spec.commandLine().getParseResult().hasMatchedOption("--volume");
        if (skipsOtherHosts && !source.equals(monitor.address())) {
            System.out.println("skipped: another host serves the quorum");
            return;
        }
        BackupRun.Request request = request(source);
        try (Server server = new QmpConnection(
                source, (address, listener) -> monitor.connect(address, MonitorOption.CONNECT_TIMEOUT, listener))) {
            JsonNode pair = BackupRun.pairStatus(server);
            if (skipsOtherHosts && pair != null && pair.path("role").asString().equals("secondary")) {
                System.out.println("skipped: this node is the secondary");
                return;
            }
            try (Repository repository = open(noCreate ? Repository.Access.WRITE : Repository.Access.CREATE)) {
                BackupRun run = new BackupRun(repository, server, request, System.out::println);
                Manifest.Backup backup = run.run();
                print(backup, repository.manifest());
                if (run.thawFailure() != null) {
                    throw new IOException(run.thawFailure());
                }
                List<String> losses = BackupList.losses(repository.manifest(), backup.disks());
                if (!losses.isEmpty()) {
                    throw new IOException(String.join("; ", losses)
                            + ". Everything else is backed up; rewrite or restore these blocks");
                }
                if (!run.omitted().isEmpty()) {
                    throw new IOException(String.join("; ", run.omitted()) + ". The other disks are backed up");
                }
            }
        }
    }

    private BackupRun.Request request(Address address) throws IOException {
        if (encrypt != (keyFile != null)) {
            throw new UsageError("pass --encrypt and --key-file together");
        }
        if (encrypt && compress) {
            throw new UsageError("qcow2 cannot compress an encrypted image; pass either --compress or --encrypt");
        }
        if ((freeze == null) != (thaw == null)) {
            throw new UsageError("pass --freeze and --thaw together");
        }

        return new BackupRun.Request(
                disks,
                full,
                sameDisk,
                assumeUnchanged,
                compress,
                decrypt,
                DataListener.of(listen, address, monitor.tls(address) != null, insecure),
                speed.count(),
                freeze == null || thaw == null ? null : new FreezeHooks(freeze, thaw),
                InstantSource.system());
    }

    private void print(Manifest.Backup backup, Manifest manifest) throws IOException {
        for (Manifest.Disk disk : backup.disks()) {
            Manifest.Image image = manifest.image(disk.file());
            System.out.printf(
                    "backup %s of %s is %s: %s, %s in %s%n",
                    backup.id(),
                    disk.name(),
                    disk.lost().isEmpty() ? "complete" : "incomplete",
                    BackupList.type(image),
                    Sizes.human(image.bytes()),
                    location().describe(disk.file()));
        }
    }
}
