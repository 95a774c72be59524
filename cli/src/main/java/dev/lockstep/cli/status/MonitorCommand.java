package dev.lockstep.cli.status;

import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.status.Alarm.Change;
import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/// `lockstep monitor`.
@Command(
        name = "monitor",
        description = {
            "Report each problem of this host and each recovery, by mail or through a command.",
            "",
            "Repeats the checks of `lockstep status`, and reports what it has seen in five of them. It logs the changes"
                    + " too, and recalls unresolved problems daily. The package runs it as the service lockstep-monitor."
        },
        footer = {"", "Examples:", "  lockstep monitor --test", "  lockstep monitor --mail storage@example.org"})
public final class MonitorCommand implements Callable<Integer> {
    private static final String DEFAULT_CONFIG = "monitor.options";

    @Option(
            names = "--mail",
            paramLabel = "ADDRESS",
            description = "Send mail to this address through sendmail; repeatable. Default: root, unless there is a"
                    + " --command.")
    private List<String> addresses = new ArrayList<>();

    @Option(
            names = "--command",
            paramLabel = "COMMAND",
            description = "Run this shell command for each message. It gets the text on standard input, and"
                    + " LOCKSTEP_SUBJECT, LOCKSTEP_HOST and LOCKSTEP_EVENT (problem, recovery, reminder or test) in its"
                    + " environment. If it fails or takes more than 60 seconds, it is run again later.")
    private @Nullable String command;

    @Option(names = "--test", description = "Send a test message, and exit.")
    private boolean test;

    @Option(names = "--interval", paramLabel = "SECONDS", description = "The pause between two checks. Default: 15.")
    private Duration interval = Duration.ofSeconds(15);

    @Option(
            names = "--state",
            paramLabel = "DIR",
            description = "Where to record what has been reported. Default: /var/lib/lockstep-monitor.")
    private Path state = Path.of("/var/lib/lockstep-monitor");

    @Option(
            names = OptionFile.OPTION,
            paramLabel = "FILE",
            description = "Read options from FILE, one per line and without the dashes. Default: " + DEFAULT_CONFIG
                    + " in /etc/lockstep, if it exists.")
    @SuppressWarnings("UnusedVariable")
    private @Nullable Path config;

    /// Adds the default option file to the arguments of this command, so that `--test` has the service's options.
    public static String[] withDefaultConfig(String... arguments) {
        Path file = ServerConfig.directory().resolve(DEFAULT_CONFIG);
        return Files.notExists(file) || Stream.of(arguments).anyMatch(it -> it.startsWith(OptionFile.OPTION))
                ? arguments
                : Stream.concat(Stream.of(arguments), Stream.of(OptionFile.OPTION + "=" + file))
                        .toArray(String[]::new);
    }

    @Override
    public Integer call() throws IOException, InterruptedException {
        if (!interval.isPositive()) {
            throw new UsageError("--interval must be greater than zero");
        }
        Map<String, Message.Channel> channels = channels();
        String host = Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
        if (test) {
            sendTest(host, channels);
            return 0;
        }
        Path lock = Files.createDirectories(state).resolve("lock");
        try (FileChannel only = FileChannel.open(lock, StandardOpenOption.CREATE, StandardOpenOption.WRITE)) {
            if (only.tryLock() == null) {
                throw new IOException("another monitor uses %s; stop it, or pass another --state".formatted(state));
            }
            watch(new Notifier(state.resolve("state.json"), host, channels));
        }
        return 0;
    }

    private Map<String, Message.Channel> channels() {
        Map<String, Message.Channel> channels = new TreeMap<>();
        for (String address : addresses) {
            if (!address.matches("(?!-)[!-~]+")) {
                throw new UsageError(
                        "--mail takes one address, such as root or storage@example.org; repeat it for more");
            }
        }
        if (command == null || !addresses.isEmpty()) {
            channels.put("sendmail", message -> message.mail(addresses.isEmpty() ? List.of("root") : addresses));
        }
        String shell = command;
        if (shell != null) {
            channels.put("the command", message -> message.run(shell));
        }
        return channels;
    }

    private static void sendTest(String host, Map<String, Message.Channel> channels)
            throws IOException, InterruptedException {
        String time = Instant.now().truncatedTo(ChronoUnit.SECONDS).toString();
        Change change = new Change(Alarm.Event.TEST, time, "monitor", "this is a test message, which needs no action");
        for (Map.Entry<String, Message.Channel> channel : channels.entrySet()) {
            try {
                channel.getValue().deliver(Message.of(host, List.of(change)));
            } catch (IOException e) {
                throw new IOException(
                        "cannot send the test message through %s: %s".formatted(channel.getKey(), Failure.sentence(e)),
                        e);
            }
            System.out.printf("Sent a test message through %s.%n", channel.getKey());
        }
    }

    /// Checks the host until the process is stopped.
    private void watch(Notifier notifier) throws InterruptedException {
        // A stop waits until a delivery is recorded. Otherwise the next monitor would repeat it.
        Semaphore idle = new Semaphore(1, true);
        Runtime.getRuntime().addShutdownHook(new Thread(idle::acquireUninterruptibly, "monitor stop"));
        HostStatus host = HostStatus.ofThisHost();
        List<Report> known = List.of();
        while (true) {
            List<Report> reports;
            try {
                known = host.check();
                reports = known;
            } catch (IOException e) {
                // Without the last reports, their problems would count as resolved.
                reports = new ArrayList<>(known);
                reports.add(Report.unexamined(
                        "", "directory", "configuration", Report.Health.DOWN, "", Failure.sentence(e)));
            }
            idle.acquire();
            try {
                notifier.observe(reports, Instant.now());
            } finally {
                idle.release();
            }
            Thread.sleep(interval);
        }
    }
}
