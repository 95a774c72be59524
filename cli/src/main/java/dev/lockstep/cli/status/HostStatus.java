package dev.lockstep.cli.status;

import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.status.Report.Health;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import org.apache.commons.io.file.PathUtils;

/// Finds what is configured on this host, and checks all of it in parallel. For one thread.
final class HostStatus {
    /// For all checks together. A server's own health check may take five seconds.
    static final Duration TIMEOUT = Duration.ofSeconds(10);

    private final Path directory;
    private final Unit.Manager systemd;
    private final Callable<List<Report>> mounts;

    /// The latest check of each file. One that hangs, as on NFS, is awaited again instead of being repeated.
    private final Map<Path, Future<List<Report>>> checks = new HashMap<>();

    HostStatus(Path directory, Unit.Manager systemd, Callable<List<Report>> mounts) {
        this.mounts = mounts;
        this.directory = directory.toAbsolutePath().normalize();
        this.systemd = systemd;
    }

    /// Uses the configuration directory. The packaged units read only the default one.
    static HostStatus ofThisHost() {
        Path directory = ServerConfig.directory();
        boolean hasUnits =
                directory.equals(ServerConfig.SYSTEM_DIRECTORY) && Files.isDirectory(Path.of("/run/systemd/system"));
        Unit.Manager systemd = hasUnits ? Unit::show : Unit.Manager.NONE;
        return new HostStatus(directory, systemd, new MountCheck(systemd)::reports);
    }

    /// Returns the reports, in the order of the files' names.
    ///
    /// @throws IOException only if the directory cannot be listed
    List<Report> check() throws IOException, InterruptedException {
        checks.values().removeIf(Future::isDone);
        Map<Path, Future<List<Report>>> started = new LinkedHashMap<>();
        for (Path file : configured()) {
            started.put(file, start(file, () -> List.of(check(file))));
        }
        started.put(MountCheck.SOURCE, start(MountCheck.SOURCE, mounts));
        long deadline = System.nanoTime() + TIMEOUT.toNanos();
        List<Report> reports = new ArrayList<>();
        for (Map.Entry<Path, Future<List<Report>>> check : started.entrySet()) {
            Path file = check.getKey();
            try {
                reports.addAll(check.getValue().get(deadline - System.nanoTime(), TimeUnit.NANOSECONDS));
            } catch (TimeoutException _) {
                reports.add(unknown(
                        file,
                        "no answer within %d seconds; check the server and its drives".formatted(TIMEOUT.toSeconds())));
            } catch (ExecutionException e) {
                Throwable cause = e.getCause() == null ? e : e.getCause();
                String message = cause instanceof IOException failure ? Failure.sentence(failure) : cause.getMessage();
                reports.add(unknown(file, "it cannot be checked: " + message));
            }
        }
        return reports;
    }

    private Report check(Path file) throws IOException, InterruptedException {
        return PathUtils.getExtension(file).equals("backup")
                ? new BackupCheck(file, systemd, Instant.now()).report()
                : Service.read(file).check(systemd);
    }

    private Future<List<Report>> start(Path file, Callable<List<Report>> check) {
        return checks.computeIfAbsent(file, _ -> {
            FutureTask<List<Report>> task = new FutureTask<>(check);
            // A file system that hangs would occupy the carrier of a virtual thread.
            Thread _ = Thread.ofPlatform().daemon().name("status").start(task);
            return task;
        });
    }

    private static Report unknown(Path file, String message) {
        String kind = switch (PathUtils.getExtension(file)) {
            case "conf", "daemon" -> "server";
            case "host" -> "cluster";
            case "" -> "mount";
            default -> PathUtils.getExtension(file);
        };
        return Report.unexamined(file.toString(), PathUtils.getBaseName(file), kind, Health.DOWN, "unknown", message);
    }

    /// Returns one file for each service and backup.
    private List<Path> configured() throws IOException {
        List<Path> files = new ArrayList<>();
        // Any other directory has been chosen, so its absence must not look like a healthy host.
        if (directory.equals(ServerConfig.SYSTEM_DIRECTORY) && Files.notExists(directory)) {
            return files;
        }
        try (Stream<Path> all = Files.list(directory)) {
            all.filter(HostStatus::isConfiguration).sorted().forEach(files::add);
        }
        List<Path> quorums = ServerConfig.quorumFiles(directory);
        files.removeIf(file -> PathUtils.getExtension(file).equals("quorum") && !quorums.contains(file));
        for (Path file : List.copyOf(files)) {
            if (PathUtils.getExtension(file).equals("conf") && Files.isRegularFile(file)) {
                files.removeAll(Service.namedFiles(file));
            }
        }
        return files;
    }

    private static boolean isConfiguration(Path file) {
        String extension = PathUtils.getExtension(file);
        boolean isKnown = extension.matches("conf|backup") || Service.COMMANDS.containsKey(extension);
        return isKnown && !file.getFileName().toString().startsWith(".");
    }
}
