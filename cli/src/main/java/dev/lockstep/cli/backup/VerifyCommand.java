package dev.lockstep.cli.backup;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Verifier;
import java.io.IOException;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import picocli.CommandLine.Command;

/// `lockstep backup verify`.
@Command(
        name = "verify",
        footer = {"", "Example:", "  lockstep backup verify --repo /backups/vm1"},
        description = {
            "Read every image, compare its checksum, and report which backups can be restored.",
            "",
            "Encrypted images are verified without the key. With --key-file, the key is checked too."
        })
final class VerifyCommand extends RepositoryCommand.WithKey {
    private int verified;

    @Override
    void execute() throws IOException, InterruptedException {
        forEachRepository(true, this::verify);
        // An empty repository is not a fault: the timer of a pair's secondary verifies one.
        if (verified == 0
                && (location().isScheduled()
                        || !Collections.disjoint(location().children(), List.of("guests", "volumes")))) {
            throw new IOException(
                    "cannot verify %s: it has no backups. Check --repo, or take a backup".formatted(repo));
        }
    }

    private void verify(Location location) throws IOException, InterruptedException {
        try (Repository repository = Repository.open(location, Repository.Access.READ, key())) {
            repository.verifyManifest();
            Verifier verifier = new Verifier(repository, Verifier.Depth.CHECKSUM);
            Set<String> problems = new LinkedHashSet<>();
            if (repository.manifest().backups().isEmpty()) {
                System.err.println(location + " has no backups");
            }
            for (Manifest.Backup backup : repository.manifest().backups()) {
                for (Manifest.Disk disk : backup.disks()) {
                    System.out.printf(
                            "backup %s of %s: %s%n",
                            backup.id(), disk.name(), check(repository, verifier, disk, problems));
                    verified++;
                }
            }
            if (!problems.isEmpty()) {
                throw new IOException(location + " has " + String.join(". It also has ", problems));
            }
        }
    }

    /// Returns the result for a disk, and adds to the problems that fail the command.
    private static String check(Repository repository, Verifier verifier, Manifest.Disk disk, Set<String> problems)
            throws IOException, InterruptedException {
        Manifest manifest = repository.manifest();
        String damage = verifier.damage(disk);
        if (damage != null) {
            problems.add("damaged backups. Start a new chain with `lockstep backup %srun --full`"
                    .formatted(manifest.backupOf(disk).sourceId() == null ? "" : "schedule "));
            return "DAMAGED, " + damage;
        }
        if (verifier.archived(disk) != null) {
            if (manifest.heads().contains(disk)) {
                problems.add(
                        "the newest backup of %s in an archive: %s".formatted(disk.name(), verifier.archived(disk)));
            }
            return "ARCHIVED, only its length was compared";
        }
        if (repository.hasKey()) {
            repository.checkKey(disk.file());
        }
        if (!disk.lost().isEmpty()) {
            problems.add(
                    "incomplete backups. Rewrite or restore the lost blocks on the source, so that later backups are complete");
            return "INCOMPLETE, " + manifest.loss(disk);
        }
        return "ok";
    }
}
