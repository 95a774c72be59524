package dev.lockstep.cli.backup;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Pruner;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Retention;
import dev.lockstep.backup.RetentionPolicy;
import dev.lockstep.cli.cluster.BackupScheduleCommand;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.List;
import java.util.function.UnaryOperator;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.node.ArrayNode;

/// `lockstep backup` and its subcommands.
@Command(
        name = "backup",
        description = "Back up running disks, in full and then incrementally, and restore them.",
        subcommands = {
            BackupCommand.Init.class,
            RunCommand.class,
            BackupScheduleCommand.class,
            BackupCommand.ListBackups.class,
            VerifyCommand.class,
            BackupCommand.Prune.class,
            BackupCommand.Pin.class,
            BackupCommand.Unpin.class,
            RestoreCommand.class,
            ServeCommand.class
        },
        footer = {
            "",
            "Examples:",
            "  lockstep backup run --monitor unix:qmp.sock --repo /backups/vm1",
            "  lockstep backup list --repo /backups/vm1",
            "  lockstep backup prune --repo /backups/vm1 --keep-daily 7 --keep-weekly 4",
            "  lockstep backup restore --repo /backups/vm1 --at 2026-03-01 restored.raw"
        })
public final class BackupCommand extends CommandGroup {
    @Command(
            name = "init",
            footer = {"", "Example:", "  lockstep backup init --repo /backups/vm1"},
            description = "Create an empty repository, for `run --no-create`. An existing one is left unchanged.")
    static final class Init extends RepositoryCommand {
        @Override
        void execute() throws IOException {
            open(Repository.Access.CREATE).close();
            int count = readableManifests().stream()
                    .mapToInt(it -> it.backups().size())
                    .sum();
            System.out.printf("%s is a repository with %s backups%n", repo, count);
        }
    }

    @Command(
            name = "list",
            footer = {"", "Example:", "  lockstep backup list --repo /backups/vm1 --json"},
            description = "List the backups, oldest first.")
    static final class ListBackups extends RepositoryCommand {
        @Option(names = "--json", description = "Print a JSON array with one object for each backup.")
        private boolean json;

        @Override
        void execute() throws IOException, InterruptedException {
            if (json) {
                ArrayNode all = Json.array();
                forEachRepository(false, it -> all.addAll(BackupList.json(it, Repository.readManifest(it))));
                System.out.println(Json.text(all));
            } else {
                forEachRepository(true, it -> System.out.print(BackupList.table(Repository.readManifest(it))));
            }
        }
    }

    @Command(
            name = "prune",
            footer = {"", "Example:", "  lockstep backup prune --repo /backups/vm1 --keep-daily 7 --keep-weekly 4"},
            description = {
                "Remove the backups that no --keep option selects.",
                "",
                "Pinned backups are kept. A backup is removed only after the changes up to the next kept one have been verified, and a damaged one does not count.",
                "Images on which a kept backup builds are merged once that frees as much as it writes. This temporarily takes as much free space as the merged image."
            })
    static final class Prune extends RepositoryCommand.WithKey {
        @Option(names = "--keep-last", paramLabel = "N", description = "Keep the N newest backups.")
        private int last;

        @Option(
                names = "--keep-hourly",
                paramLabel = "N",
                description = "Keep the newest backup of each of the last N hours that have one.")
        private int hourly;

        @Option(
                names = "--keep-daily",
                paramLabel = "N",
                description = "Keep the newest backup of each of the last N days that have one.")
        private int daily;

        @Option(
                names = "--keep-weekly",
                paramLabel = "N",
                description = "Keep the newest backup of each of the last N weeks that have one.")
        private int weekly;

        @Option(
                names = "--keep-monthly",
                paramLabel = "N",
                description = "Keep the newest backup of each of the last N months that have one.")
        private int monthly;

        @Option(
                names = "--forget-disk",
                paramLabel = "NAME",
                description = "Keep no backup for the sake of this disk, which no longer exists; repeatable.")
        private List<String> forgotten = new ArrayList<>();

        @Option(
                names = "--compact",
                description =
                        "Merge all images of removed backups now, after verifying the kept backups. This can rewrite the full image.")
        private boolean compact;

        @Option(names = "--dry-run", description = "Print what would be removed, and change nothing.")
        private boolean dryRun;

        @Mixin
        private OriginOption origin = new OriginOption();

        @Override
        void execute() throws IOException, InterruptedException {
            if (IntStream.of(last, hourly, daily, weekly, monthly).anyMatch(count -> count < 0)) {
                throw new UsageError("the --keep options take a number of 0 or more");
            }
            Retention counts = new Retention(last, hourly, daily, weekly, monthly);
            if (counts.keepsNothing()) {
                throw new UsageError(
                        "this would remove every backup; pass --keep-last, --keep-daily, --keep-weekly or --keep-monthly with 1 or more");
            }

            UnaryOperator<Manifest> limit = origin.forPruning(readableManifests());
            List<String> unknown = new ArrayList<>(forgotten);
            if (!unknown.isEmpty()) {
                forEachRepository(
                        false,
                        it -> unknown.removeAll(limit.apply(Repository.readManifest(it)).heads().stream()
                                .map(Manifest.Disk::name)
                                .toList()));
            }
            if (!unknown.isEmpty()) {
                throw new IOException(
                        "--forget-disk: no disk is currently named '%s'; `lockstep backup list` lists the disks"
                                .formatted(unknown.getFirst()));
            }
            RetentionPolicy retention = new RetentionPolicy(counts, ZoneId.systemDefault(), forgotten);
            forEachRepository(true, it -> prune(it, limit, retention));
        }

        private void prune(Location location, UnaryOperator<Manifest> limit, RetentionPolicy retention)
                throws IOException, InterruptedException {
            try (Repository repository =
                    Repository.open(location, dryRun ? Repository.Access.READ : Repository.Access.PRUNE, key())) {
                Pruner pruner = new Pruner(
                        repository, limit.apply(repository.manifest()).backups()::contains, System.out::println);
                if (compact) {
                    pruner.enableCompaction();
                }
                if (dryRun) {
                    pruner.preview(retention);
                } else {
                    pruner.prune(retention);
                }
            }
        }
    }

    /// The common part of `pin` and `unpin`.
    abstract static class PinCommand extends RepositoryCommand {
        @Parameters(paramLabel = "ID|TIME", description = "A backup's ID, or the newest backup up to a time.")
        @SuppressWarnings("NullAway.Init")
        private String at;

        @Option(names = "--disk", paramLabel = "NAME", description = "Select among the backups of this disk or volume.")
        private @Nullable String disk;

        @Mixin
        private OriginOption origin = new OriginOption();

        final void setPinned(boolean pinned) throws IOException, InterruptedException {
            BackupList.Match match = find(at, disk, origin);
            try (Repository repository = Repository.open(match.repository(), Repository.Access.WRITE, null)) {
                Manifest.Backup chosen = match.in(repository);
                repository.pin(chosen.id(), pinned);
                System.out.printf(
                        "%s backup %s of %s%n", pinned ? "pinned" : "unpinned", chosen.id(), chosen.localTime());
            }
        }
    }

    @Command(
            name = "pin",
            footer = {"", "Example:", "  lockstep backup pin --repo /backups/vm1 12"},
            description = "Protect a backup from prune.")
    static final class Pin extends PinCommand {
        @Override
        void execute() throws IOException, InterruptedException {
            setPinned(true);
        }
    }

    @Command(
            name = "unpin",
            footer = {"", "Example:", "  lockstep backup unpin --repo /backups/vm1 12"},
            description = "Allow prune to remove a pinned backup again.")
    static final class Unpin extends PinCommand {
        @Override
        void execute() throws IOException, InterruptedException {
            setPinned(false);
        }
    }
}
