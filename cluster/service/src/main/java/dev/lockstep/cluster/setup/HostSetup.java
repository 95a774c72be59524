package dev.lockstep.cluster.setup;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.access.SetupFiles;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.pool.Storage;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.net.ServerSocket;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Sets up this host as the first or a further host of a cluster.
///
/// The configuration file is written after all checks, and nothing is started before it exists. A set-up that fails
/// removes its files. One that is killed is completed by the same command, which also prepares a replaced pool, and
/// gives the new key to a host that has missed a rotation.
public final class HostSetup {
    private static final Duration REGISTRATION_TIMEOUT = Duration.ofSeconds(30);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(200);

    private final HostSettings host;
    private final Path configFile;
    private final SetupFiles files = new SetupFiles();

    /// Whether the set-up configures and starts a member of etcd.
    private final boolean runsEtcd;

    /// False if the inviter's etcd is known to hold the cluster, and awaits no member on this host.
    private final boolean mayFoundEtcd;

    /// Whether the cluster has or has had this host, whose key may then be replaced.
    private final boolean isKnown;

    private final boolean isRemoved;
    private boolean replacesKey;

    /// Changes nothing yet.
    ///
    /// @param mayFoundEtcd false if etcd is running and does not await a member on this host
    public HostSetup(HostSettings host, boolean mayFoundEtcd, boolean isKnown, boolean isRemoved) {
        configFile = host.configFile();
        this.host = host;
        this.mayFoundEtcd = mayFoundEtcd;
        this.isKnown = isKnown;
        this.isRemoved = isRemoved;
        // A repeated set-up keeps the member that the host has, which `cluster add-etcd` may have configured.
        runsEtcd = Files.exists(configFile)
                ? Files.exists(etcdSettings())
                : mayFoundEtcd && host.etcdMember().isPresent();
    }

    /// Sets the host up, and starts its services if it is packaged.
    ///
    /// @param given the key of the cluster to join; null to found a cluster
    public void run(@Nullable ClusterKey given) throws IOException, InterruptedException {
        if (host.isService()) {
            SystemServices.check(runsEtcd);
        }
        Files.createDirectories(host.directory());
        withLock(host.directory(), () -> runLocked(given));
    }

    /// Runs a command that changes the files in the directory of the configuration, unless another is running.
    public static void withLock(Path directory, Task.Action command) throws IOException, InterruptedException {
        Path lockFile = directory.resolve("cluster.lock");
        try (FileChannel lock = FileChannel.open(lockFile, StandardOpenOption.CREATE, StandardOpenOption.WRITE)) {
            if (lock.tryLock() == null) {
                throw new IOException(
                        "another `cluster init` or `cluster join` is running on this host, or `cluster set-address`; wait until it ends");
            }
            try {
                command.run();
            } finally {
                Files.deleteIfExists(lockFile);
            }
        }
    }

    private void runLocked(@Nullable ClusterKey given) throws IOException, InterruptedException {
        boolean isRepeat = Files.exists(configFile);
        KeyRing keys =
                isRepeat ? configuredKeys(given) : new KeyRing(given == null ? ClusterKey.generate() : given, null);
        try {
            writeCredentials(keys, isRepeat);
            HostConfig config = host.config();
            if (!isRepeat) {
                checkPorts();
                checkEtcd(config);
            }
            preparePool(config, isRepeat && !isRemoved);
            if (!isRepeat) {
                files.write(configFile, host.configText());
            }
            if (host.isService()) {
                startServices(isRepeat);
            }
        } catch (IOException | RuntimeException e) {
            if (!isRepeat) {
                files.undo();
            }
            throw e;
        }
    }

    /// Removes the files of a set-up that has not written the configuration yet. May run on a shutdown hook.
    public void abandon() throws IOException {
        if (Files.notExists(configFile)) {
            files.undo();
        }
    }

    public boolean runsEtcd() {
        return runsEtcd;
    }

    public boolean hasReplacedKey() {
        return replacesKey;
    }

    /// Checks that an earlier run had the same options, and returns the keys that the host should have.
    private KeyRing configuredKeys(@Nullable ClusterKey given) throws IOException {
        KeyRing keys = KeyRing.read(host.directory().resolve(KeyRing.FILE));
        if (given != null && !given.equals(keys.current())) {
            if (!isKnown) {
                throw conflict("another key");
            }
            keys = new KeyRing(given, null);
            replacesKey = true;
        }
        Optional<String> setting = host.findConflict(given != null);
        if (setting.isPresent()) {
            throw conflict(setting.get());
        }
        return keys;
    }

    private IOException conflict(String setting) {
        return new IOException(
                ("cannot set this host up: %s already configures it, with %s. Pass the same options, or edit"
                                + " that file. To leave the cluster, run `lockstep cluster remove`, stop the service, and delete the file")
                        .formatted(configFile, setting));
    }

    private void writeCredentials(KeyRing keys, boolean isRepeat) throws IOException {
        ManagedEtcd managed = host.managed();
        Path certificates = managed == null ? null : host.directory().resolve(EtcdMember.DIRECTORY);
        SystemServices.keyFiles(
                        host.directory().resolve(KeyRing.FILE),
                        certificates,
                        host.self().host())
                .write(files, keys);
        if (managed != null && runsEtcd && !isRepeat) {
            managed.writeMember(
                    files, host.directory(), keys.current(), host.etcdMember().orElseThrow(), null);
        }
    }

    private Path etcdSettings() {
        return ManagedEtcd.settingsFile(host.directory());
    }

    private void checkPorts() throws IOException {
        for (Address.Tcp address : List.of(host.self(), host.monitor())) {
            try (ServerSocket socket = new ServerSocket()) {
                socket.bind(address.socketAddress());
            } catch (IOException e) {
                throw new IOException(
                        "cannot listen on %s: %s; pass another address or port with --address"
                                .formatted(address, e.getMessage()),
                        e);
            }
        }
    }

    /// Checks an existing etcd. One of `--etcd-hosts` may have no quorum yet, and only this cluster's key opens it.
    private void checkEtcd(HostConfig config) throws IOException, InterruptedException {
        if (host.managed() != null) {
            return;
        }
        Optional<String> clusterId;
        try {
            clusterId = ClusterSetup.check(config);
        } catch (IOException _) {
            // On a busy host, the first request of a new JVM can exceed the time-out of the etcd client.
            clusterId = ClusterSetup.check(config);
        }
        if (clusterId.isEmpty() && !mayFoundEtcd) {
            throw new IOException(
                    "cannot join: the etcd that --etcd names on this host does not hold the cluster, so this host would found a second one."
                            + " Make the cluster's etcd listen on an address that this host can reach, and pass that address");
        }
    }

    private void preparePool(HostConfig config, boolean isMember) throws IOException, InterruptedException {
        if (host.isService()) {
            SystemServices.checkPool(config.pool());
        }
        if (!Files.isDirectory(config.pool())) {
            files.createDirectory(config.pool());
            Files.setPosixFilePermissions(config.pool(), PosixFilePermissions.fromString("rwxr-x---"));
        }
        List<Path> before = entries(config.pool());
        ClusterSetup.prepare(config, Storage.of(config.name(), SystemServices.driveList(config)), isMember);
        List<Path> added = entries(config.pool()).stream()
                .filter(entry -> !before.contains(entry))
                .toList();
        added.forEach(files::addCreated);
        if (host.isService()) {
            SystemServices.grantPool(files, config.pool(), added);
        }
    }

    private static List<Path> entries(Path directory) throws IOException {
        try (Stream<Path> entries = Files.list(directory)) {
            return entries.toList();
        }
    }

    private void startServices(boolean isRepeat) throws IOException, InterruptedException {
        try {
            if (runsEtcd) {
                SystemServices.startEtcd(files, etcdSettings());
            }
            SystemServices.start(files, configFile);
            if (host.managed() == null) {
                // etcd has just responded, so a fault is a refusal: another host was faster with the same name or
                // another key.
                String fault = awaitRegistration(List.of(host.name()));
                if (fault != null) {
                    throw new IOException("cannot set this host up: " + fault);
                }
            }
        } catch (IOException e) {
            if (!isRepeat) {
                SystemServices.stop();
                files.undo();
                SystemServices.reload(runsEtcd);
            }
            throw e;
        }
    }

    /// Waits until hosts are in the catalog and hold their leases. Returns null if they do, and otherwise the cause.
    public @Nullable String awaitRegistration(List<String> hosts) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(REGISTRATION_TIMEOUT);
        try (ClusterClient client = host.connect()) {
            while (true) {
                ClusterStatus status = client.status();
                List<String> missing = hosts.stream()
                        .filter(name -> status.hosts().stream()
                                .noneMatch(each -> each.leased() && each.name().equals(name)))
                        .toList();
                if (status.fault() == null && missing.isEmpty()) {
                    return null;
                }
                if (!deadline.pause(POLL_INTERVAL)) {
                    return Objects.requireNonNullElse(
                            status.fault(), String.join(" and ", missing) + " did not register in etcd");
                }
            }
        }
    }
}
