package dev.lockstep.cli.status;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.status.Report.Problem;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import org.apache.commons.io.file.PathUtils;
import picocli.CommandLine;

/// Checks the scheduled backup that a file `NAME.backup` configures.
record BackupCheck(Path file, Unit.Manager systemd, Instant now) {
    /// Two periods of the packaged timer.
    private static final Duration OVERDUE = Duration.ofDays(2);

    Report report() throws IOException, InterruptedException {
        String name = PathUtils.getBaseName(file);
        EnvironmentFile settings = EnvironmentFile.read(file);
        String repository = settings.get("REPO");
        if (repository.isEmpty()) {
            throw new IOException("%s does not set REPO; add it, or move the file away".formatted(file));
        }
        Optional<Unit> timer = systemd.find("lockstep-backup@%s.timer".formatted(name));
        Optional<Unit> service = systemd.find("lockstep-backup@%s.service".formatted(name));
        List<Problem> problems = new ArrayList<>();
        if (timer.isPresent() && !timer.get().isActive()) {
            String message = "its timer does not run; run `systemctl enable --now %s`"
                    .formatted(timer.get().word());
            problems.add(new Problem("timer", "stopped", message));
        }
        service.flatMap(unit -> lastRun(unit, name)).ifPresent(problems::add);
        if (Location.isS3(repository)) {
            // A request to a bucket in each round of the monitor would cost money.
            return Report.examined(file.toString(), name, "backup", "to " + repository, problems);
        }

        Location location =
                Location.parse(Service.WORKING_DIRECTORY.resolve(repository).toString(), null);
        Optional<Manifest.Backup> newest = Repository.exists(location)
                ? Repository.readManifest(location).backups().stream()
                        .max(Comparator.comparing(Manifest.Backup::instant))
                : Optional.empty();
        String state = newest.map(it -> "last at " + it.localTime()).orElse("none yet");
        Instant since = newest.isPresent()
                ? newest.get().instant()
                : Files.getLastModifiedTime(file).toInstant();
        // A timer with a longer period has not asked for a newer backup yet.
        boolean wasDue = timer.filter(Unit::isActive).isEmpty()
                || timer.get().time("LastTriggerUSec").filter(since::isBefore).isPresent();
        boolean isLate = wasDue
                && isOverdue(since)
                && service.filter(BackupCheck::isRunning).isEmpty();
        if (isLate && !isSecondary(settings)) {
            String message =
                    "it is overdue: %s has no backup of the last %d days; check that it is mounted, and run the backup"
                            .formatted(repository, OVERDUE.toDays());
            problems.add(new Problem("age", "overdue", message));
        }
        return Report.examined(file.toString(), name, "backup", state, problems);
    }

    private Optional<Problem> lastRun(Unit service, String name) {
        String remedy = "; " + service.remedy();
        if (isRunning(service)) {
            return service.time("InactiveExitTimestamp")
                    .filter(this::isOverdue)
                    .map(start -> new Problem("run", "overdue", "it has been running since " + start + remedy));
        }
        // systemd forgets a failure at a reboot, so the unit leaves a file until it has succeeded.
        boolean isUnfinished = Files.exists(Service.WORKING_DIRECTORY.resolve(name + ".backup-unfinished"));
        return isUnfinished || service.state().equals("failed")
                ? Optional.of(new Problem("run", "failed", "the last run has failed" + remedy))
                : Optional.empty();
    }

    private static boolean isRunning(Unit service) {
        return service.state().equals("activating");
    }

    private boolean isOverdue(Instant time) {
        return time.plus(OVERDUE).isBefore(now);
    }

    /// Whether the server is the secondary of a pair, which skips its backups.
    private static boolean isSecondary(EnvironmentFile settings) throws InterruptedException {
        MonitorOption monitor = new MonitorOption();
        CommandLine parser = new CommandLine(monitor).setUnmatchedArgumentsAllowed(true);
        Converters.register(parser);
        parser.parseArgs(settings.words("SERVER").toArray(String[]::new));
        if (!monitor.isGiven() || monitor.volume() != null) {
            return false;
        }
        try (QmpClient client = monitor.connect(Service.CONNECT_TIMEOUT, new QmpClient.Listener() {})) {
            return client.execute("colo-status", Json.object(), Service.CONNECT_TIMEOUT)
                    .path("role")
                    .asString()
                    .equals("secondary");
        } catch (IOException _) {
            return false;
        }
    }
}
