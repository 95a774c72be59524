package dev.lockstep.cli.cluster;

import dev.lockstep.backup.Retention;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.RetentionOptions;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import java.time.Duration;
import java.time.ZoneId;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// The target, the interval and the retention of a schedule of any kind.
final class ScheduleOptions {
    /// What a schedule applies to.
    static final class TargetOptions {
        @Parameters(index = "0", arity = "0..1", paramLabel = "NAME", description = "The volume, or the guest.")
        private @Nullable String name;

        @Option(names = "--guest", description = "NAME is a guest, whose volumes are taken at one instant.")
        private boolean guest;

        @Option(
                names = "--all",
                description =
                        "Instead of NAME: each guest and each other volume, including later ones, unless it has its own schedule.")
        private boolean all;

        ScheduleCalls.Selection select(String kind) {
            if (all ? name != null || guest : name == null) {
                throw new UsageError("pass a volume's name, --guest with a guest's name, or --all");
            }
            return new ScheduleCalls.Selection(kind, guest ? null : name, guest ? name : null);
        }
    }

    @Mixin
    private TargetOptions target = new TargetOptions();

    @Option(
            names = "--every",
            required = true,
            paramLabel = "TIME",
            converter = Converters.Interval.class,
            description = "The interval, in seconds or with the unit m, h or d. The first run begins at once.")
    private Duration interval = Duration.ZERO;

    @Option(
            names = "--at",
            paramLabel = "HH:MM",
            description = "The local time of day from which the intervals count. Default: midnight UTC.")
    private @Nullable String at;

    @Option(
            names = "--time-zone",
            paramLabel = "ZONE",
            description =
                    "The time zone of --at and of the --keep options, such as Europe/Berlin. Default: this host's.")
    private @Nullable String zone;

    @Mixin
    private RetentionOptions keep = new RetentionOptions();

    /// Returns the argument `schedule` of a QMP command.
    ScheduleRequest request(String kind) {
        Retention retention = keep.retention();
        if (interval.toNanosPart() != 0) {
            throw new UsageError("--every takes whole seconds");
        }
        ScheduleCalls.Selection selected = target.select(kind);
        return new ScheduleRequest(
                selected.volume(),
                selected.guest(),
                interval.toSeconds(),
                retention.last(),
                retention.hourly(),
                retention.daily(),
                retention.weekly(),
                retention.monthly(),
                zone == null ? ZoneId.systemDefault().getId() : zone,
                at);
    }
}
