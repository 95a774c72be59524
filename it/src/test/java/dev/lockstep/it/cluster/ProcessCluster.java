package dev.lockstep.it.cluster;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Ports;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import tools.jackson.databind.JsonNode;

/// Hosts that `cluster init` and `cluster join` have set up without systemd. Each service and each member of etcd is
/// a process. A host's address follows from the first letter of its name.
public final class ProcessCluster implements AutoCloseable {
    public static final Duration TIMEOUT = Duration.ofMinutes(3);
    public static final int ETCD_PORT = 12_379;

    private final Path directory;
    private final Map<String, String> environment;

    /// Other runs on this machine get other addresses.
    private final String network = Ports.freeNetwork();

    private final Map<String, Lockstep> services = new ConcurrentHashMap<>();
    private final Map<String, Process> etcds = new ConcurrentHashMap<>();

    public ProcessCluster(Path directory) {
        this(directory, Map.of());
    }

    /// Creates a cluster whose services have additional environment variables.
    ProcessCluster(Path directory, Map<String, String> environment) {
        this.directory = directory;
        this.environment = environment;
    }

    public String address(String host) {
        return network + (host.charAt(0) - 'a' + 1);
    }

    public Path file(String host, String name) {
        return directory.resolve(host).resolve(name);
    }

    /// Runs `cluster init` or `cluster join` on a new host, and starts it.
    public Peer.Result add(String host, String command) throws IOException {
        Peer.Result result = setUp(host, "%s --name %s --address %s".formatted(command, host, address(host)))
                .expectSuccess();
        Files.writeString(file(host, "cluster.host"), "heartbeat-timeout = 10\n", StandardOpenOption.APPEND);
        start(host);
        return result;
    }

    /// Runs a `cluster` command with the host's directory as the configuration directory.
    Peer.Result setUp(String host, String command) {
        return Lockstep.run(
                Map.of("LOCKSTEP_CONFIG_DIR", directory.resolve(host).toString()),
                ("cluster " + command).split(" ", -1));
    }

    /// Returns the arguments of `lockstep cluster` in an invitation.
    public static String joinCommand(Peer.Result invitation) {
        return invitation.expectSuccess().output().replaceFirst("(?s).*  lockstep cluster (join [^\n]*).*", "$1");
    }

    public Peer.Result run(String host, String command) {
        return Tool.runIn(directory, (command + " --config " + file(host, "cluster.host")).split(" ", -1));
    }

    public void start(String host) {
        if (Files.exists(file(host, "cluster.etcd/etcd.env")) && !etcds.containsKey(host)) {
            startEtcd(host);
        }
        services.put(
                host,
                Lockstep.start(
                        environment,
                        "cluster",
                        "serve",
                        "--config",
                        file(host, "cluster.host").toString()));
    }

    /// Stops the service cleanly, which ends its lease, and then its etcd.
    void stop(String host) {
        try (Lockstep service = Objects.requireNonNull(services.remove(host))) {
            assertEquals(0, service.terminate(), service::toString);
        }
        killEtcd(host);
    }

    long pid(String host) {
        return Objects.requireNonNull(services.get(host)).pid();
    }

    public void killService(String host) {
        Objects.requireNonNull(services.remove(host)).close();
    }

    void restartEtcd(String host) {
        killEtcd(host);
        startEtcd(host);
    }

    public void killEtcd(String host) {
        Process etcd = etcds.remove(host);
        if (etcd != null) {
            etcd.destroyForcibly().onExit().join();
        }
    }

    private void startEtcd(String host) {
        String settings = file(host, "cluster.etcd/etcd.env").toString();
        // Short elections shorten each restart.
        String start = "set -a; . \"$0\"; ETCD_HEARTBEAT_INTERVAL=50; ETCD_ELECTION_TIMEOUT=500; exec etcd";
        etcds.put(host, Peer.start(file(host, "etcd.log"), "sh", "-c", start, settings));
    }

    JsonNode awaitStatus(String host, Predicate<JsonNode> condition) {
        return await().atMost(TIMEOUT).pollInterval(Duration.ofMillis(300)).until(() -> status(host), condition);
    }

    public JsonNode status(String host) {
        try (Monitor monitor = new Monitor("unix:" + file(host, "cluster.mon"))) {
            return monitor.execute("cluster-status", "{}");
        }
    }

    /// Waits until a host reports that many hosts, and nothing that needs attention.
    public void awaitHealthy(String host, int hosts) {
        JsonNode _ = awaitStatus(
                host,
                it -> it.path("hosts").size() == hosts && it.path("attention").isEmpty());
    }

    /// Returns the logs of the services.
    @Override
    public String toString() {
        return services.toString();
    }

    @Override
    public void close() {
        services.values().forEach(Lockstep::close);
        etcds.keySet().forEach(this::killEtcd);
    }
}
