package dev.lockstep.cli.backup;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.img.Sizes;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep backup` and its subcommands.
@Command(
        name = "backup",
        description = "Back up running disks, in full and then incrementally, and restore them.",
        subcommands = {
            BackupCommand.Run.class,
            BackupCommand.ListBackups.class,
            BackupCommand.Verify.class,
            BackupCommand.Prune.class,
            BackupCommand.Restore.class
        },
        footer = {
            "",
            "Examples:",
            "  lockstep backup run --monitor unix:qmp.sock --repo /backups/vm1",
            "  lockstep backup list --repo /backups/vm1",
            "  lockstep backup prune --repo /backups/vm1 --keep-daily 7 --keep-weekly 4",
            "  lockstep backup restore --repo /backups/vm1 --at 2026-03-01 restored.raw"
        })
public final class BackupCommand implements Callable<Integer> {
    @Override
    public Integer call() {
        throw new UsageError("a subcommand is required: run, list, verify, prune or restore");
    }

    /// The option that all subcommands have.
    abstract static class Subcommand implements Callable<Integer> {
        @Option(names = "--repo", required = true, paramLabel = "DIR", description = "The directory of the backups.")
        @SuppressWarnings("NullAway.Init")
        Path directory;

        Repository open(Repository.Access access) throws IOException {
            return new Repository(directory, access, new RepositoryFiles());
        }
    }

    @Command(
            name = "run",
            footer = {"", "Example:", "  lockstep backup run --monitor unix:qmp.sock --repo /backups/vm1"},
            description = {
                "Back up all disks of a server at one point in time, while they are in use.",
                "",
                "The first backup is full. Later ones copy only what a dirty bitmap has recorded. If the bitmap cannot be used, the backup is full and the reason is printed."
            })
    static final class Run extends Subcommand {
        @Mixin
        private MonitorOption monitor = new MonitorOption();

        @Option(
                names = "--disk",
                paramLabel = "NAME",
                description = "Back up this export ID or node; repeatable. Default: every export.")
        private List<String> disks = new ArrayList<>();

        @Option(names = "--full", description = "Take a full backup even if an incremental one is possible.")
        private boolean full;

        @Option(
                names = "--speed",
                paramLabel = "BYTES",
                description =
                        "Copy at most this many bytes per second from each disk, or from a pair. Default: no limit.")
        private Converters.Bytes speed = new Converters.Bytes(0);

        @Option(
                names = "--skip-secondary",
                description =
                        "On the secondary of a pair, do nothing and exit with status 0, so that both hosts can have the same timer.")
        private boolean skipSecondary;

        @Option(
                names = "--listen",
                paramLabel = "ADDRESS",
                description =
                        "Where the server connects to deliver the data: HOST:PORT or unix:PATH. Default: a free port on 127.0.0.1.")
        private Address listen = Address.parse("127.0.0.1:0");

        @Option(
                names = "--insecure",
                description = "Allow a --listen address that other hosts can reach. The data is not encrypted.")
        private boolean insecure;

        @Override
        public Integer call() throws IOException, InterruptedException {
            if (!listen.isLoopback() && !insecure) {
                throw new UsageError(
                        "--listen %s would receive disk data unencrypted; use a loopback address, or pass --insecure"
                                .formatted(listen));
            }
            try (Server server = new QmpConnection(
                    monitor.address(),
                    (address, listener) -> monitor.connect(address, MonitorOption.CONNECT_TIMEOUT, listener))) {
                JsonNode pair = BackupRun.pairStatus(server);
                if (skipSecondary && pair != null && pair.path("role").asText().equals("secondary")) {
                    System.out.println("skipped: this node is the secondary");
                    return 0;
                }
                try (Repository repository = open(Repository.Access.ADD)) {
                    Manifest.Backup backup = new BackupRun(
                                    repository,
                                    server,
                                    new BackupRun.Request(disks, full, listen, speed.count()),
                                    System.out::println)
                            .run();
                    for (Manifest.Disk disk : backup.disks()) {
                        Manifest.Image image = repository.manifest().image(disk.file());
                        System.out.printf(
                                "backup %s of %s is complete: %s, %s in %s%n",
                                backup.id(),
                                disk.name(),
                                BackupList.type(image),
                                Sizes.human(image.bytes()),
                                directory.resolve(disk.file()));
                    }
                }
            }
            return 0;
        }
    }

    @Command(
            name = "list",
            footer = {"", "Example:", "  lockstep backup list --repo /backups/vm1 --json"},
            description = "List the backups, oldest first.")
    static final class ListBackups extends Subcommand {
        @Option(names = "--json", description = "Print a JSON array with one object for each backup.")
        private boolean json;

        @Override
        public Integer call() throws IOException {
            Manifest manifest = Repository.readManifest(directory);
            System.out.print(json ? Json.text(BackupList.json(manifest)) + "\n" : BackupList.table(manifest));
            return 0;
        }
    }

    @Command(
            name = "verify",
            footer = {"", "Example:", "  lockstep backup verify --repo /backups/vm1"},
            description = "Read every image, compare its checksum, and report which backups can be restored.")
    static final class Verify extends Subcommand {
        @Override
        public Integer call() throws IOException {
            try (Repository repository = open(Repository.Access.READ)) {
                Manifest manifest = repository.manifest();
                Map<String, @Nullable String> damage = new HashMap<>();
                manifest.images().keySet().forEach(file -> damage.put(file, repository.damage(file, true)));
                boolean intact = true;
                for (Manifest.Backup backup : manifest.backups()) {
                    for (Manifest.Disk disk : backup.disks()) {
                        Optional<String> found = manifest.chain(disk.file()).stream()
                                .flatMap(file -> Stream.ofNullable(damage.get(file)))
                                .findFirst();
                        System.out.printf(
                                "backup %s of %s: %s%n",
                                backup.id(),
                                disk.name(),
                                found.map("DAMAGED, "::concat).orElse("ok"));
                        intact &= found.isEmpty();
                    }
                }
                if (!intact) {
                    throw new IOException("%s has damaged backups. Start a new chain with `lockstep backup run --full`"
                            .formatted(directory));
                }
            }
            return 0;
        }
    }

    @Command(
            name = "prune",
            footer = {"", "Example:", "  lockstep backup prune --repo /backups/vm1 --keep-daily 7 --keep-weekly 4"},
            description = {
                "Remove the backups that no --keep option selects.",
                "",
                "Data that a kept backup needs is merged into its image. This temporarily takes as much free space as the merged image."
            })
    static final class Prune extends Subcommand {
        @Option(names = "--keep-last", paramLabel = "N", description = "Keep the N newest backups.")
        private int last;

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

        @Option(names = "--dry-run", description = "Print what would be removed, and change nothing.")
        private boolean dryRun;

        @Override
        public Integer call() throws IOException {
            if (IntStream.of(last, daily, weekly, monthly).anyMatch(count -> count < 0)) {
                throw new UsageError("the --keep options take a number of 0 or more");
            }
            if (IntStream.of(last, daily, weekly, monthly).allMatch(count -> count == 0)) {
                throw new UsageError(
                        "this would remove every backup; pass --keep-last, --keep-daily, --keep-weekly or --keep-monthly with 1 or more");
            }
            try (Repository repository = open(dryRun ? Repository.Access.READ : Repository.Access.PRUNE)) {
                List<Manifest.Backup> all = repository.manifest().backups();
                List<Manifest.Backup> kept =
                        new Retention(last, daily, weekly, monthly, ZoneId.systemDefault()).select(all);
                all.stream()
                        .filter(backup -> !kept.contains(backup))
                        .forEach(backup -> System.out.printf(
                                "%s backup %s of %s%n",
                                dryRun ? "would remove" : "removing", backup.id(), BackupList.localTime(backup)));
                if (!dryRun) {
                    Pruner.prune(repository, kept, System.out::println);
                }
                System.out.printf("%s %s of %s backups%n", dryRun ? "would keep" : "kept", kept.size(), all.size());
            }
            return 0;
        }
    }

    @Command(
            name = "restore",
            footer = {
                "",
                "Example:",
                "  lockstep backup restore --repo /backups/vm1 --at 2026-03-01T14:30 --disk vda vda.raw"
            },
            description = "Check a backup's checksums, and write one of its disks to a file or a block device.")
    static final class Restore extends Subcommand {
        @Option(
                names = "--at",
                paramLabel = "ID|TIME",
                description =
                        "A backup's ID, or the newest backup up to a time: 2026-03-01 (the end of that day), 2026-03-01T14:30 or 2026-03-01T13:30:00Z. Default: the newest backup.")
        private @Nullable String at;

        @Option(names = "--disk", paramLabel = "NAME", description = "The disk to restore, if the backup has several.")
        private @Nullable String name;

        @Option(
                names = {"-O", "--target-format"},
                paramLabel = "FORMAT",
                description = "raw or qcow2. Default: qcow2 if TARGET ends in .qcow2, else raw.")
        private Restorer.@Nullable Format format;

        @Option(names = "--force", description = "Overwrite TARGET if it exists. Its contents are lost.")
        private boolean force;

        @Parameters(paramLabel = "TARGET", description = "The file or block device to write.")
        @SuppressWarnings("NullAway.Init")
        private Path target;

        @Override
        public Integer call() throws IOException {
            if (Files.exists(target) && !force) {
                throw new IOException(
                        "cannot restore to %s: it exists. Pass --force to overwrite it".formatted(target));
            }
            try (Repository repository = open(Repository.Access.READ)) {
                Manifest.Backup backup = BackupList.select(repository.manifest(), at, name);
                Manifest.Disk disk = BackupList.disk(backup, name);
                Restorer.Format implied =
                        target.toString().endsWith(".qcow2") ? Restorer.Format.QCOW2 : Restorer.Format.RAW;
                Restorer.restore(repository, disk, target, format == null ? implied : format);
                System.out.printf(
                        "restored %s from backup %s of %s to %s%n",
                        disk.name(), backup.id(), BackupList.localTime(backup), target);
            }
            return 0;
        }
    }
}
