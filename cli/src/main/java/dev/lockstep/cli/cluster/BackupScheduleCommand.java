package dev.lockstep.cli.cluster;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.s3.S3Settings;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.BackupCalls;
import dev.lockstep.cluster.backup.Destination;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Target;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep backup schedule`.
@Command(
        name = "schedule",
        description = "Let a cluster back up its volumes and guests at an interval.",
        subcommands = {
            BackupScheduleCommand.Configure.class,
            BackupScheduleCommand.ListAll.class,
            BackupScheduleCommand.RunNow.class,
            BackupScheduleCommand.VerifyNow.class,
            BackupScheduleCommand.Remove.class
        },
        footer = {
            "",
            "Example:",
            "  lockstep backup schedule set --all --repo s3://backups/site1 --every 1d --keep-daily 7"
        })
public final class BackupScheduleCommand extends CommandGroup {
    @Command(
            name = "set",
            description = {
                "Add the schedule of a volume, a guest or all of them, or replace it.",
                "",
                "Each gets a repository of its own, guests/NAME or volumes/NAME below --repo. Each run removes those of this cluster's backups that no --keep option selects."
            },
            footer = {
                "",
                "Example:",
                "  lockstep backup schedule set --guest vm1 --repo /backups --every 6h --keep-last 8"
            })
    static final class Configure extends ClientCommand {
        @Mixin
        private ScheduleOptions schedule = new ScheduleOptions();

        @Option(
                names = "--repo",
                required = true,
                paramLabel = "LOCATION",
                description =
                        "A directory that all hosts share, or s3://BUCKET/PREFIX. All hosts receive this command's AWS_* settings.")
        private String repo = "";

        @Option(
                names = "--key-file",
                paramLabel = "FILE",
                description =
                        "Encrypt the backups under this key, which all hosts receive. Keep a copy outside the cluster.")
        private @Nullable Path keyFile;

        @Option(names = "--compress", description = "Compress the images with zstd.")
        private boolean compress;

        @Option(
                names = "--quiesce",
                description =
                        "Freeze the file systems of mounted volumes, and those of guests through their guest agent. If that fails, the backup is crash-consistent, and the status warns.")
        private boolean quiesce;

        @Option(
                names = "--rate",
                paramLabel = "BYTES",
                description =
                        "How much each host copies per second for this schedule, including pruning. Default: no limit.")
        private Converters.Bytes rate = new Converters.Bytes(0);

        @Option(
                names = "--verify-every",
                paramLabel = "TIME",
                converter = Converters.Interval.class,
                description = "How often the backups are read back and checked; 0 for never. Default: 7d.")
        private @Nullable Duration verifyEvery;

        @Option(
                names = "--verify-rate",
                paramLabel = "BYTES",
                description = "How much a host reads per second for that; 0 for no limit. Default: 32M.")
        private Converters.@Nullable Bytes verifyRate;

        @Option(
                names = "--take-over",
                description =
                        "Let the --keep options also remove the existing backups of the same names, which another cluster wrote or a deleted volume left.")
        private boolean takeOver;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            if (verifyEvery != null && verifyEvery.toNanosPart() != 0) {
                throw new UsageError("--verify-every takes whole seconds");
            }
            ScheduleStatus status = client.call(
                    BackupCalls.SCHEDULE,
                    new BackupCalls.SetSchedule(
                            schedule.request(Schedule.BACKUP),
                            RecordJson.text(destination()),
                            compress,
                            quiesce,
                            verifyEvery == null ? null : verifyEvery.toSeconds(),
                            verifyRate == null ? null : verifyRate.count(),
                            takeOver,
                            rate.count()));
            print(RecordJson.tree(status), ScheduleText.of(status));
            ScheduleCommands.printWarning(status);
        }

        private Destination destination() throws IOException {
            S3Settings s3 = Location.isS3(repo) ? S3Settings.fromEnvironment(System.getenv()) : null;
            Location location = Location.parse(repo, s3);
            if (s3 != null && s3.sessionToken() != null) {
                System.err.println(
                        "warning: the credentials have a session token, and the backups fail when it expires. Set the schedule again before that, or use a permanent access key");
            }
            String key = null;
            if (keyFile != null) {
                EncryptionKey _ = new EncryptionKey(keyFile);
                key = Base64.getEncoder().encodeToString(TextFile.bytes(keyFile, TextFile.BYTES_MAX));
            }
            return new Destination(
                    s3 == null ? Path.of(repo).toAbsolutePath().normalize().toString() : location.toString(), s3, key);
        }
    }

    @Command(
            name = "list",
            description = "List the schedules, with the last good backup and the last error of each volume and guest.",
            footer = {"", "Example:", "  lockstep backup schedule list"})
    static final class ListAll extends ScheduleCommands.Listing {
        ListAll() {
            super(Schedule.BACKUP);
        }
    }

    @Command(
            name = "run",
            description = "Take the next scheduled backup of a volume, a guest or all of them now, and wait for it.",
            footer = {"", "Example:", "  lockstep backup schedule run --guest vm1"})
    static final class RunNow extends ClientCommand {
        @Mixin
        private ScheduleOptions.TargetOptions target = new ScheduleOptions.TargetOptions();

        @Option(names = "--full", description = "Copy all data and start a new chain.")
        private boolean full;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            List<Target> subjects = List.of(client.call(
                    ScheduleCalls.RUN, target.select(Schedule.BACKUP).run(full)));
            await(() -> runs(client, subjects).stream()
                    .filter(ScheduleStatus.Runs::requested)
                    .map(it -> it.subject()
                            + (it.runningOn() == null ? " waits" : " is being backed up on " + it.runningOn()))
                    .findFirst()
                    .orElse(""));
            List<ScheduleStatus.Runs> ended = runs(client, subjects);
            List<String> failures = ended.stream()
                    .filter(it -> it.failures() > 0)
                    .map(it -> "cannot back up %s: %s".formatted(it.subject(), it.lastError()))
                    .toList();
            if (!failures.isEmpty()) {
                throw new IOException(String.join("; ", failures));
            }
            if (ended.size() < subjects.size()) {
                throw new IOException("cannot complete the backups: a schedule or its target was removed meanwhile");
            }
            Stream.of(client.call(ScheduleCalls.LIST, new ScheduleCalls.Listing(Schedule.BACKUP)))
                    .filter(it -> it.runs().stream().anyMatch(runs -> subjects.contains(runs.subject())))
                    .flatMap(it -> it.notes().stream())
                    .forEach(it -> System.err.println("Note: " + it.text()));
            print(
                    RecordJson.value(ended),
                    ended.stream()
                            .map(it -> "Backed up %s.".formatted(it.subject()))
                            .collect(Collectors.joining("\n")));
        }
    }

    @Command(
            name = "verify",
            description =
                    "Read the scheduled backups back now, compare the newest with its snapshot, and wait for the result.",
            footer = {"", "Example:", "  lockstep backup schedule verify --all"})
    static final class VerifyNow extends ClientCommand {
        @Mixin
        private ScheduleOptions.TargetOptions target = new ScheduleOptions.TargetOptions();

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            List<Target> subjects = List.of(client.call(
                    ScheduleCalls.RUN, target.select(Schedule.VERIFICATION).run(false)));
            await(() -> runs(client, subjects).stream()
                    .filter(it -> result(it).pending())
                    .map(it -> "the backups of %s are being verified".formatted(it.subject()))
                    .findFirst()
                    .orElse(""));
            List<ScheduleStatus.Runs> ended = runs(client, subjects);
            String failures = ended.stream()
                    .filter(it ->
                            result(it).failed() || !result(it).damagedBackups().isEmpty())
                    .map(it -> "the backups of %s: %s"
                            .formatted(
                                    it.subject(),
                                    Objects.requireNonNullElse(
                                            result(it).error(),
                                            "%s are damaged; see `lockstep backup verify`"
                                                    .formatted(result(it).damagedBackups()))))
                    .collect(Collectors.joining("\n"));
            if (!failures.isEmpty()) {
                throw new IOException(failures);
            }
            if (ended.stream().filter(it -> result(it).backupTime() != null).count() < subjects.size()) {
                throw new IOException(
                        "cannot complete the verification: a schedule or its target was changed meanwhile");
            }
            print(
                    RecordJson.value(ended),
                    ended.stream()
                            .map(it -> "Verified the backups of %s.".formatted(it.subject()))
                            .collect(Collectors.joining("\n")));
        }

        private static ScheduleStatus.Verification result(ScheduleStatus.Runs runs) {
            return Objects.requireNonNull(runs.verification());
        }
    }

    private static List<ScheduleStatus.Runs> runs(ClusterClient client, List<Target> subjects)
            throws IOException, InterruptedException {
        return Stream.of(client.call(ScheduleCalls.LIST, new ScheduleCalls.Listing(Schedule.BACKUP)))
                .flatMap(it -> it.runs().stream())
                .filter(it -> subjects.contains(it.subject()))
                .toList();
    }

    @Command(
            name = "remove",
            description = "Remove a schedule. Its backups are kept.",
            footer = {"", "Example:", "  lockstep backup schedule remove --guest vm1"})
    static final class Remove extends ScheduleCommands.Removal {
        Remove() {
            super(Schedule.BACKUP);
        }
    }
}
