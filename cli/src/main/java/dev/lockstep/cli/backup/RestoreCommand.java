package dev.lockstep.cli.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Restorer;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep backup restore`.
@Command(
        name = "restore",
        footer = {
            "",
            "Examples:",
            "  lockstep backup restore --repo /backups/vm1 --at 2026-03-01T14:30 --disk vda vda.raw",
            "  lockstep backup restore --repo s3://backups/vm1 nbd://host/vm1"
        },
        description =
                "Check a backup's checksums, and write one of its disks to a file, a block device or an NBD export.")
final class RestoreCommand extends RepositoryCommand.WithKey {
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
                    "Overwrite a file or device that exists, or an export that is not all zeroes. Its contents are lost.")
    private boolean force;

    @Parameters(paramLabel = "TARGET", description = "The file, block device or NBD URI to write.")
    @SuppressWarnings("NullAway.Init")
    private String target;

    @Override
    void execute() throws IOException, InterruptedException {
        NbdUri uri = uri();
        if (uri == null && Files.exists(Path.of(target)) && !force) {
            throw new IOException("cannot restore to %s: it exists. Pass --force to overwrite it".formatted(target));
        }
        try (Repository repository = open(Repository.Access.READ)) {
            Manifest.Backup backup = BackupList.select(repository.manifest(), at, name);
            Manifest.Disk disk = BackupList.disk(backup, name);
            if (uri == null) {
                Restorer.Format implied = target.endsWith(".qcow2") ? Restorer.Format.QCOW2 : Restorer.Format.RAW;
                Restorer.restore(repository, disk, Path.of(target), format == null ? implied : format);
            } else {
                try (RemoteDevice export = RemoteDevice.open(RemoteOptions.of(uri))) {
                    Restorer.restore(repository, disk, export, force);
                }
            }
            System.out.printf(
                    "restored %s from backup %s of %s to %s%n", disk.name(), backup.id(), backup.localTime(), target);
        }
    }

    /// Returns the target as a URI, or null if it is a path.
    private @Nullable NbdUri uri() {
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
