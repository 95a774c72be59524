package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.EtcdMember;
import dev.lockstep.cluster.HostConfig;
import dev.lockstep.cluster.service.ClusterSetup;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.net.ServerSocket;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Sets up this host as the first or a further host of a cluster.
///
/// The configuration file is written after all checks, and nothing is started before it exists. A set-up that fails
/// removes its files. One that is killed is completed by the same command, which also prepares a replaced pool.
final class HostSetup {
    private static final Duration REGISTRATION_TIMEOUT = Duration.ofSeconds(30);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(200);

    private final SetupOptions.Host host;
    private final Path configFile = ClusterOption.defaultFile();
    private final SetupFiles files = new SetupFiles();

    /// Whether the set-up configures and starts a member of etcd.
    private final boolean runsEtcd;

    /// @param mayFoundEtcd false if etcd is running and does not await a member on this host
    HostSetup(SetupOptions.Host host, boolean mayFoundEtcd) {
        this.host = host;
        // A repeated set-up keeps the member that the host has, which `cluster add-etcd` may have configured.
        runsEtcd = Files.exists(configFile)
                ? Files.exists(etcdSettings())
                : mayFoundEtcd && host.etcdMember().isPresent();
    }

    /// Sets the host up, and starts its services if it is packaged.
    ///
    /// @param given the key of the cluster to join; null to found a cluster
    void run(@Nullable ClusterKey given) throws IOException, InterruptedException {
        if (host.isService()) {
            SystemServices.check(runsEtcd);
        }
        Files.createDirectories(host.directory());
        Path lockFile = host.directory().resolve("cluster.lock");
        try (FileChannel lock = FileChannel.open(lockFile, StandardOpenOption.CREATE, StandardOpenOption.WRITE)) {
            if (lock.tryLock() == null) {
                throw new IOException(
                        "another `cluster init` or `cluster join` is running on this host; wait until it ends");
            }
            try {
                runLocked(given);
            } finally {
                Files.deleteIfExists(lockFile);
            }
        }
    }

    private void runLocked(@Nullable ClusterKey given) throws IOException, InterruptedException {
        boolean isRepeat = Files.exists(configFile);
        ClusterKey key = isRepeat ? configuredKey(given) : given == null ? ClusterKey.generate() : given;
        Thread onSignal = Thread.ofPlatform().name("set-up interrupted").unstarted(this::interrupted);
        Runtime.getRuntime().addShutdownHook(onSignal);
        try {
            writeCredentials(key, isRepeat);
            HostConfig config = host.config();
            if (!isRepeat) {
                checkPorts();
                checkEtcd(config, given == null);
            }
            preparePool(config);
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
        } finally {
            Runtime.getRuntime().removeShutdownHook(onSignal);
        }
    }

    /// Runs on a shutdown hook.
    private void interrupted() {
        try {
            if (Files.notExists(configFile)) {
                files.undo();
            }
        } catch (IOException e) {
            System.err.println("lockstep cluster: " + Failure.sentence(e));
        }
        System.err.println("lockstep cluster: interrupted; run the same command again to set this host up");
    }

    /// Returns the key of an earlier run with the same options.
    private ClusterKey configuredKey(@Nullable ClusterKey given) throws IOException {
        ClusterKey key = ClusterKey.read(host.directory().resolve(ClusterKey.FILE));
        if (given != null && !given.hex().equals(key.hex())) {
            throw conflict("another key");
        }
        Map<String, List<String>> configured =
                OptionFile.select(configFile, host.options().keySet());
        for (Map.Entry<String, String> option : host.options().entrySet()) {
            // An invitation lists etcd's present members, which the service has learned by itself.
            boolean mayDiffer =
                    given != null && host.managed() != null && option.getKey().equals(EtcdOptions.URL);
            List<String> values = configured.getOrDefault(option.getKey(), List.of());
            if (!mayDiffer && !values.contains(option.getValue())) {
                throw conflict(values.isEmpty() ? "no " + option.getKey() : option.getKey() + " " + values.getFirst());
            }
        }
        return key;
    }

    private IOException conflict(String setting) {
        return new IOException(
                ("cannot set this host up: %s already configures it, with %s. Pass the same options, or edit"
                                + " that file. To leave the cluster, run `lockstep cluster remove`, stop the service, and delete the file")
                        .formatted(configFile, setting));
    }

    private void writeCredentials(ClusterKey key, boolean isRepeat) throws IOException {
        String group = host.isService() ? SystemServices.USER : null;
        files.writeSecret(host.directory().resolve(ClusterKey.FILE), key.fileText(), group);
        ManagedEtcd managed = host.managed();
        if (managed == null) {
            return;
        }
        Path directory = host.directory().resolve(EtcdMember.DIRECTORY);
        EtcdCertificates certificates = new EtcdCertificates(key, host.self().host());
        files.write(directory.resolve("ca-cert.pem"), certificates.authorityCertificate());
        files.write(directory.resolve("client-cert.pem"), certificates.hostCertificate());
        files.writeSecret(directory.resolve("client-key.pem"), certificates.hostKey(), group);
        if (runsEtcd && !isRepeat) {
            managed.writeMember(files, host.directory(), key, host.etcdMember().orElseThrow(), null);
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
    private void checkEtcd(HostConfig config, boolean founds) throws IOException, InterruptedException {
        if (host.managed() != null) {
            if (founds && host.etcdMember().isEmpty()) {
                throw new UsageError("--address is not in --etcd-hosts; run `cluster init` on one of those hosts");
            }
            return;
        }
        try {
            var _ = ClusterSetup.check(config);
        } catch (IOException _) {
            // On a busy host, the first request of a new JVM can exceed the time-out of the etcd client.
            var _ = ClusterSetup.check(config);
        }
    }

    private void preparePool(HostConfig config) throws IOException, InterruptedException {
        files.createDirectory(config.pool());
        List<Path> before = entries(config.pool());
        ClusterSetup.prepare(config);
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

    /// Prints how to start the host, or else waits until its service has registered and prints the result.
    ///
    /// @param needsOthers whether etcd cannot have a quorum yet
    /// @param inviter the host that this one has joined, which may have had no quorum until now
    void report(boolean needsOthers, Optional<String> inviter) throws IOException, InterruptedException {
        if (!host.isService()) {
            System.out.printf(
                    "Wrote the configuration of %s to %s. To start the host, run:%n", host.name(), host.directory());
            if (runsEtcd) {
                System.out.println("  " + ManagedEtcd.startCommand(host.directory()));
            }
            System.out.printf("  lockstep cluster serve --config %s%n", OptionFile.quote(configFile));
        } else if (needsOthers) {
            System.out.printf(
                    "Started %s on %s. The cluster forms when a majority of the etcd hosts has joined.%n",
                    SystemServices.UNIT, host.name());
        } else {
            String fault = awaitRegistration(
                    Stream.concat(Stream.of(host.name()), inviter.stream()).toList());
            System.out.println(
                    fault == null
                            ? host.name() + " is in the cluster."
                            : "Started %s on %s, but it is not in the cluster yet: %s. It keeps trying; see `lockstep cluster status`."
                                    .formatted(SystemServices.UNIT, host.name(), fault));
        }
    }

    /// Waits until hosts are in the catalog and hold their leases. Returns null if they do, and otherwise the cause.
    private static @Nullable String awaitRegistration(List<String> hosts) throws IOException, InterruptedException {
        long deadline = System.nanoTime() + REGISTRATION_TIMEOUT.toNanos();
        try (ClusterClient client = new ClusterOption().client()) {
            while (true) {
                ClusterStatus status = client.status();
                List<String> missing = hosts.stream()
                        .filter(name -> status.hosts().stream()
                                .noneMatch(each -> each.leased() && each.name().equals(name)))
                        .toList();
                if (status.fault() == null && missing.isEmpty()) {
                    return null;
                }
                if (System.nanoTime() - deadline > 0) {
                    return Objects.requireNonNullElse(
                            status.fault(), String.join(" and ", missing) + " did not register in etcd");
                }
                Thread.sleep(POLL_INTERVAL);
            }
        }
    }
}
