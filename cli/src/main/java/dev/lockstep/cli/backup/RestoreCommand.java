package dev.lockstep.cli.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Restorer;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.DriveClassConverter;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.BackupSearch;
import dev.lockstep.cluster.backup.ClusterRestore;
import dev.lockstep.cluster.backup.SiteRestore;
import dev.lockstep.cluster.backup.SiteSelection;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep backup restore`.
@Command(
        name = "restore",
        footer = {
            "",
            "Examples:",
            "  lockstep backup restore --repo /backups/vm1 --at 2026-03-01T14:30 --disk vda vda.raw",
            "  lockstep backup restore --repo s3://backups/vm1 nbd://host/vm1",
            "  lockstep backup restore --repo s3://backups/site1 --guest vm1",
            "  lockstep backup restore --repo s3://backups/site1 --all"
        },
        description =
                "Check a backup's checksums, and write one of its disks to a file, a block device, an NBD export or a volume; or restore a whole guest, or all guests and volumes.")
final class RestoreCommand extends RepositoryCommand.WithKey {
    private static final int START_SECONDS = 120;

    @Option(names = "--at", paramLabel = "ID|TIME", description = BackupList.AT_HELP)
    private @Nullable String at;

    @Option(names = "--disk", paramLabel = "NAME", description = "The disk to restore, if the backup has several.")
    private @Nullable String name;

    @Option(
            names = {"-O", "--target-format"},
            paramLabel = "FORMAT",
            description = "raw or qcow2. Default: qcow2 if TARGET ends in .qcow2, else raw.")
    private Restorer.@Nullable Format format;

    @Option(
            names = "--force",
            description =
                    "Overwrite a file, device or export that contains data, or a volume or guest that exists. Its contents are lost, but a volume keeps them as a snapshot.")
    private boolean force;

    @Option(
            names = "--decrypt",
            description = "Allow a file, a device or a volume to store an encrypted disk as plain text.")
    private boolean decrypt;

    @Parameters(arity = "0..1", paramLabel = "TARGET", description = "The file, block device or NBD URI to write.")
    private @Nullable String target;

    @Option(
            names = "--volume",
            paramLabel = "NAME",
            description = "Instead of TARGET, restore the disk as this volume of the cluster.")
    private @Nullable String volume;

    @Option(
            names = "--guest",
            paramLabel = "NAME",
            description =
                    "Instead of TARGET, restore a guest with all its volumes into the cluster, and start it. Under another name it gets a new UUID and new MAC addresses.")
    private @Nullable String guest;

    @Option(
            names = "--all",
            description =
                    "Instead of TARGET, restore all guests and volumes of a schedule's location, with their snapshot schedules and the cluster's settings. It overwrites nothing, leaves guests stopped, and continues if it is repeated.")
    private boolean all;

    @Option(
            names = "--exclude",
            paramLabel = "REPOSITORY",
            description = "With --all, leave out guests/NAME or volumes/NAME. Repeatable.")
    private List<String> excluded = new ArrayList<>();

    @Option(names = "--dry-run", description = "With --all, print the plan and check the space, and change nothing.")
    private boolean dryRun;

    @Option(
            names = "--cancel",
            description =
                    "With --all, end the report of `cluster status` on what a restore from this location has left undone. What is restored stays.")
    private boolean cancel;

    @Mixin
    private OriginOption origin = new OriginOption();

    @Option(
            names = "--class",
            paramLabel = "CLASS",
            converter = DriveClassConverter.class,
            description =
                    "Store new volumes on drives of this class, or on any. Default: the class in the backup, if enough hosts have it.")
    private @Nullable String driveClass;

    @Option(names = "--no-start", description = "Leave the restored guest stopped.")
    private boolean noStart;

    @Mixin
    private ClusterOption cluster = new ClusterOption();

    @Override
    void execute() throws IOException, InterruptedException {
        if (Stream.of(target, volume, guest).filter(Objects::nonNull).count() != (all ? 0 : 1)) {
            throw new UsageError("pass one of TARGET, --volume, --guest and --all");
        }
        if (!all && !excluded.isEmpty()) {
            throw new UsageError("--exclude needs --all");
        }
        if (!all && (dryRun || cancel)) {
            throw new UsageError("--dry-run and --cancel need --all");
        }
        if (dryRun && cancel) {
            throw new UsageError("pass either --dry-run or --cancel");
        }
        if (target != null && driveClass != null) {
            throw new UsageError("--class needs --volume, --guest or --all");
        }
        if (target == null && format != null) {
            throw new UsageError("--target-format needs a TARGET");
        }
        if (cancel) {
            try (ClusterClient client = cluster.client()) {
                SiteRestore.cancel(client, repo);
            }
            return;
        }
        if (all) {
            restoreAll();
            return;
        }
        if (guest == null ? noStart : name != null) {
            throw new UsageError(
                    noStart && guest == null
                            ? "--no-start needs --guest"
                            : "--guest restores all disks; leave out --disk");
        }
        if (target != null) {
            restoreTo(target);
        } else {
            restoreIntoCluster(Target.of(volume, guest));
        }
    }

    private void restoreAll() throws IOException, InterruptedException {
        if (force || name != null) {
            throw new UsageError("--all restores all disks and overwrites nothing; leave out --force and --disk");
        }
        if (BackupList.isId(at)) {
            throw new UsageError("each repository has its own IDs, so --all needs a time for --at");
        }
        SiteSelection selection =
                new SiteSelection(location(), excluded, at == null ? null : BackupList.matcher(at), origin.id);
        try (ClusterClient client = cluster.client()) {
            SiteRestore restore =
                    new SiteRestore(client, Network.of(PairTls.NONE), key(), driveClass, System.out::println);
            Map<String, String> failures = dryRun ? restore.dryRun(selection) : restore.run(selection);
            failures.forEach((label, cause) -> System.err.printf("%s: %s%n", label, cause));
            if (!failures.isEmpty()) {
                throw new IOException("cannot restore %s. Correct the causes above, and repeat the command"
                        .formatted(String.join(", ", failures.keySet())));
            }
        }
    }

    private void restoreIntoCluster(Target subject) throws IOException, InterruptedException {
        try (ClusterClient client = cluster.client()) {
            Restored restored;
            try {
                restored = restore(client, subject);
            } catch (IOException e) {
                throw new IOException("cannot restore %s: %s".formatted(subject, Failure.sentence(e)), e);
            }
            System.out.printf(
                    "restored %s from backup %s of %s%n",
                    subject, restored.backup().id(), restored.backup().localTime());
            if (guest != null && !noStart) {
                GuestStatus status = client.call(GuestCalls.START, new GuestCalls.Start(guest, false, START_SECONDS));
                System.out.printf("%s: %s on %s%n", guest, status.state(), status.host());
            }
            BackupList.requireComplete(restored.manifest(), restored.disks());
        }
    }

    private record Restored(Manifest manifest, Manifest.Backup backup, List<Manifest.Disk> disks) {}

    private Restored restore(ClusterClient client, Target subject) throws IOException, InterruptedException {
        BackupSearch.At limit = at == null ? null : new BackupSearch.At(BackupList.matcher(at), BackupList.isId(at));
        BackupSearch.Match match =
                new BackupSearch(client.status(), subject, name, origin.id, limit).in(location(), System.err::println);
        try (Repository repository = Repository.open(match.repository(), Repository.Access.READ, key())) {
            Manifest.Backup backup = BackupList.select(
                    repository.manifest(), Integer.toString(match.backup().id()), null);
            ClusterRestore restore = new ClusterRestore(
                    client, Network.of(PairTls.NONE), repository, backup, force, System.err::println);
            restore.setDriveClass(driveClass);
            List<Manifest.Disk> disks = guest == null ? List.of(BackupList.disk(backup, match.disk())) : backup.disks();
            if (!decrypt && disks.stream().anyMatch(Manifest.Disk::sourceEncrypted)) {
                throw EncryptionRule.refusal("its replicas", EncryptionRule.DECRYPT_OPTION);
            }
            if (guest == null) {
                restore.volume(disks.getFirst(), subject.name());
            } else {
                restore.guest(guest);
            }
            return new Restored(repository.manifest(), backup, disks);
        }
    }

    private void restoreTo(String target) throws IOException, InterruptedException {
        NbdUri uri = uri(target);
        if (uri == null && !Files.exists(Path.of(target))) {
            checkNewFile(target);
        }
        NamedImage.checkTarget(new ImageSpec(target, "raw", false));
        BackupList.Match match = find(at, name, origin);
        try (Repository repository = Repository.open(match.repository(), Repository.Access.READ, key())) {
            Manifest.Backup backup = match.in(repository);
            Manifest.Disk disk = BackupList.disk(backup, name);
            if (uri == null) {
                if (disk.sourceEncrypted() && !decrypt) {
                    throw EncryptionRule.refusal(
                            target,
                            "Serve an encrypted image with `lockstep nbd` and restore to its NBD URI, or pass --decrypt");
                }
                if (format == Restorer.Format.QCOW2) {
                    FormatGuess.checkNewName(target, "qcow2");
                }
                Restorer.Format implied = target.endsWith(".qcow2") ? Restorer.Format.QCOW2 : Restorer.Format.RAW;
                Restorer.restore(repository, disk, Path.of(target), format == null ? implied : format, force);
            } else {
                try (RemoteDevice export = RemoteDevice.open(RemoteOptions.of(uri))) {
                    Restorer.restoreToExport(
                            repository, disk, export, force, uri.export().endsWith(ClientServer.ENCRYPTED));
                }
            }
            NamedImage.check(target, Use.OVERWRITE);
            System.out.printf(
                    "restored %s from backup %s of %s to %s%n", disk.name(), backup.id(), backup.localTime(), target);
            BackupList.requireComplete(repository.manifest(), List.of(disk));
        }
    }

    /// Rejects the name of a new file if the user has meant a device or a remote disk, which would stay unchanged.
    static void checkNewFile(String target) throws IOException {
        Path path = Path.of(target).toAbsolutePath().normalize();
        if (path.startsWith("/dev") && !path.startsWith("/dev/shm")) {
            throw new IOException(
                    "cannot restore to %s: there is no such device. Correct the name, or activate the device"
                            .formatted(target));
        }
        if (target.matches("(?s)(nbd|unix|rbd|json):.*")) {
            throw new IOException(
                    "cannot restore to %s: a remote disk needs an NBD URI, such as nbd://HOST/EXPORT or nbd+unix:///EXPORT?socket=PATH. For a file of that name, pass %s"
                            .formatted(target, ShellWords.quoted("./" + target)));
        }
    }

    /// Returns the target as a URI, or null if it is a path.
    private @Nullable NbdUri uri(String target) {
        if (!target.matches("(?s)[A-Za-z][A-Za-z0-9+]*://.*")) {
            return null;
        }
        if (format == Restorer.Format.QCOW2) {
            throw new UsageError("an NBD export receives the disk's contents; leave out --target-format");
        }
        try {
            return NbdUri.parse(target);
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }
}
