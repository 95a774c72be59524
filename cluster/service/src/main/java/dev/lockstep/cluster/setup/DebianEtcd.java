package dev.lockstep.cluster.setup;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.Etcd;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// The service `etcd` of Debian's package, which a set-up restarts with a new data directory. Needs root.
final class DebianEtcd {
    /// The drop-in with which a set-up has taken the service over.
    static final Path DROP_IN = SystemServices.UNITS.resolve("etcd.service.d/lockstep.conf");

    private static final Path DEFAULTS = Path.of("/etc/default/etcd");
    private static final Path DATA = SystemServices.ETCD_DATA.resolve("default");
    private static final Address ADDRESS = new Address.Tcp("127.0.0.1", ManagedEtcd.CLIENT_PORT);

    /// Matches the lines of a unit file that configure etcd itself, unlike a limit or a dependency.
    private static final Pattern SETTING = Pattern.compile("ETCD_|DAEMON_ARGS|ExecStart=|EnvironmentFile=");

    private static final Duration TIMEOUT = Duration.ofSeconds(20);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(200);
    private static final String REMEDY =
            "Run the cluster's etcd on other hosts, or found the cluster with --etcd and an address that every host can reach";

    private DebianEtcd() {}

    /// Fails if another program uses the service, which then has settings or keys.
    static void requireUnused() throws IOException, InterruptedException {
        if (Files.exists(DROP_IN)) {
            return;
        }
        for (Path file : settingsFiles()) {
            if (TextFile.read(file).statements("#").stream()
                    .anyMatch(line -> SETTING.matcher(line.text()).find())) {
                throw new IOException(
                        "cannot configure etcd: %s has settings, so this host's etcd is in use. %s. If no program needs it, remove the settings"
                                .formatted(file, REMEDY));
            }
        }
        if (Files.exists(DATA.resolve("member")) && hasData()) {
            throw new IOException(
                    "cannot configure etcd: this host's etcd has the data of another program, and would no longer serve it. %s. If no program needs that data, run `systemctl stop etcd && mv %s %2$s.old`"
                            .formatted(REMEDY, DATA));
        }
    }

    private static List<Path> settingsFiles() throws IOException {
        Path dropIns = DROP_IN.resolveSibling("");
        try (Stream<Path> files = Files.isDirectory(dropIns) ? Files.list(dropIns) : Stream.empty()) {
            return Stream.concat(
                            Stream.of(DEFAULTS, SystemServices.UNITS.resolve("etcd.service")),
                            files.filter(it -> it.toString().endsWith(".conf")))
                    .filter(Files::isRegularFile)
                    .toList();
        }
    }

    /// An etcd that is stopped is started for the query. One that cannot start serves no program.
    private static boolean hasData() throws IOException, InterruptedException {
        try (Etcd etcd = Etcd.open(new ArbiterOptions(List.of(ADDRESS), null, null, null, null), TIMEOUT)) {
            if (isRunning(etcd)) {
                return hasKeys(etcd);
            }
            try {
                SystemServices.restartEtcd();
            } catch (IOException _) {
                return false;
            }
            try {
                Deadline deadline = Deadline.after(TIMEOUT);
                while (!isRunning(etcd)) {
                    if (!deadline.pause(POLL_INTERVAL)) {
                        return false;
                    }
                }
                return hasKeys(etcd);
            } finally {
                SystemServices.stopEtcd();
            }
        }
    }

    /// The metrics need no login.
    private static boolean isRunning(Etcd etcd) throws InterruptedException {
        try {
            String _ = etcd.metrics(ADDRESS);
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    private static boolean hasKeys(Etcd etcd) throws InterruptedException {
        String all = Etcd.encode("\0");
        try {
            return etcd.call(
                                    "kv/range",
                                    Json.object()
                                            .put("key", all)
                                            .put("range_end", all)
                                            .put("count_only", true)
                                            .put("serializable", true))
                            .path("count")
                            .asLong()
                    > 0;
        } catch (IOException _) {
            // A running etcd rejects the query if it has users, which a new one lacks.
            return true;
        }
    }
}
