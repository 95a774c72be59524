package dev.lockstep.it.vm;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.Ports;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.vm.Supervisor;
import dev.lockstep.colo.vm.VmOptions;
import dev.lockstep.it.Link;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.awaitility.core.ConditionTimeoutException;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// One host of a fault-tolerant virtual machine, on loopback. Its peer reaches it through two [Link]s.
///
/// It runs `lockstep vm`, or a supervisor in this JVM for tests that need no signals.

final class VmHost implements AutoCloseable {
    /// For any one step. An emulated guest on a busy machine is slow.
    static final Duration TIMEOUT = Duration.ofMinutes(2);

    /// Configuration lines with time-outs that do not expire.
    static final String LONG_TIMEOUTS = """
            heartbeat-timeout = 120
            io-timeout = 120
            guest-timeout = 120
            """;

    private final Path directory;
    private final int listenPort = Ports.free();
    private final int monitorPort = Ports.free();
    private final Link data = new Link(listenPort);
    private final Link control;
    private PairTls tls = PairTls.NONE;
    private @Nullable Lockstep process;
    private @Nullable Supervisor embedded;

    VmHost(Path parent, String name) throws IOException {
        this(parent, name, () -> (_, data) -> data);
    }

    /// @param taps see the connections to this host's monitor, one of which is the migration stream
    VmHost(Path parent, String name, Supplier<Link.Tap> taps) throws IOException {
        directory = Files.createDirectory(parent.resolve(name));
        control = new Link(monitorPort, taps);
    }

    Path disk() {
        return directory.resolve("disk.raw");
    }

    Path config() {
        return directory.resolve("vm1.pair");
    }

    Path console() {
        return directory.resolve("run/console");
    }

    Path qemuMonitor() {
        return directory.resolve("run/qmp");
    }

    Qtest qtest() {
        return new Qtest(directory.resolve("qtest"));
    }

    /// Writes the configuration file.
    ///
    /// @param more further lines
    void configure(VmHost peer, String more) throws IOException {
        Files.writeString(config(), """
                name = vm1
                disk = %s
                format = raw
                export = unix:%s
                run-dir = %s
                listen = 127.0.0.1:%d
                monitor = 127.0.0.1:%d
                peer = 127.0.0.1:%d
                peer-monitor = 127.0.0.1:%d
                %s
                """.formatted(
                        disk(),
                        directory.resolve("nbd"),
                        directory.resolve("run"),
                        listenPort,
                        monitorPort,
                        peer.data.port(),
                        peer.control.port(),
                        more));
    }

    /// Adds TLS to the configuration file.
    void useTls(Path keys) throws IOException {
        Files.writeString(config(), "tls-psk = " + keys + "\n", StandardOpenOption.APPEND);
        tls = PairTls.preSharedKeys(keys, "qemu");
    }

    /// Starts `lockstep vm` with the configuration file.
    void start(List<String> qemu) {
        Optional.ofNullable(process).ifPresent(Lockstep::close);
        process = Lockstep.start(Stream.concat(Stream.of("vm", "--config", config().toString(), "--"), qemu.stream())
                .toArray(String[]::new));
    }

    /// Starts a supervisor in this JVM, without an arbiter and with time-outs that do not expire.
    Supervisor embed(VmHost peer, List<String> qemu) throws IOException, InterruptedException {
        NodeOptions node = NodeOptions.builder("vm1", Disks.lone(disk(), "raw"))
                .export(new Address.Unix(directory.resolve("nbd")))
                .listen(loopback(listenPort))
                .monitor(loopback(monitorPort))
                .peer(loopback(peer.data.port()), loopback(peer.control.port()))
                .heartbeatTimeout(TIMEOUT)
                .ioTimeout(TIMEOUT)
                .supervised()
                .build();
        Supervisor started = Supervisor.start(
                node,
                new VmOptions(qemu, directory.resolve("run"), Duration.ofMillis(200), TIMEOUT, Duration.ZERO, true));
        embedded = started;
        return started;
    }

    private static Address loopback(int port) {
        return new Address.Tcp("127.0.0.1", port);
    }

    Lockstep process() {
        return Objects.requireNonNull(process);
    }

    /// Runs a command of the host's monitor.
    JsonNode execute(String command) throws IOException, InterruptedException {
        return execute(command, Json.object());
    }

    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        try (QmpClient client = connect(new QmpClient.Listener() {})) {
            return client.execute(command, arguments, TIMEOUT);
        }
    }

    QmpClient connect(QmpClient.Listener listener) throws IOException, InterruptedException {
        return QmpClient.connect(loopback(monitorPort), TIMEOUT, tls.client(loopback(monitorPort)), listener);
    }

    JsonNode status() throws IOException, InterruptedException {
        return execute("vm-status");
    }

    /// Waits for a status, and returns it.
    JsonNode awaitStatus(Predicate<JsonNode> condition) throws IOException, InterruptedException {
        try (QmpClient client = connect(new QmpClient.Listener() {})) {
            return await().atMost(TIMEOUT)
                    .pollDelay(Duration.ZERO)
                    .pollInterval(Duration.ofMillis(50))
                    .until(() -> client.execute("vm-status", Json.object(), TIMEOUT), condition);
        } catch (ConditionTimeoutException e) {
            throw new AssertionError(e.getMessage() + "\n" + process, e);
        }
    }

    JsonNode awaitState(String state) throws IOException, InterruptedException {
        return awaitStatus(status -> status.path("state").asString().equals(state));
    }

    /// Waits until the guest runs here, protected by a standby guest on the peer.
    void awaitProtectedBy(VmHost peer) throws IOException, InterruptedException {
        peer.awaitStatus(status -> status.path("state").asString().equals("standby")
                && status.path("faultTolerant").asBoolean());
        awaitStatus(status -> status.hasNonNull("checkpoints"));
    }

    /// Waits until this primary has completed further checkpoints.
    void awaitCheckpoints(int count) throws IOException, InterruptedException {
        long goal = awaitStatus(status -> status.hasNonNull("checkpoints"))
                        .at("/checkpoints/completed")
                        .asLong()
                + count;
        awaitStatus(status -> status.at("/checkpoints/completed").asLong() >= goal);
    }

    ProcessHandle qemu() throws IOException, InterruptedException {
        return ProcessHandle.of(status().path("pid").asLong()).orElseThrow();
    }

    /// Kills the supervisor, and waits until the kernel has killed its QEMU.
    void kill() {
        List<ProcessHandle> children =
                ProcessHandle.of(process().pid()).orElseThrow().children().toList();
        process().kill9();
        children.forEach(VmHost::awaitEnd);
    }

    /// Waits until a process has ended. An orphan may remain as a zombie, which has no command.
    static void awaitEnd(ProcessHandle child) {
        await().atMost(TIMEOUT)
                .pollDelay(Duration.ZERO)
                .until(() -> !child.isAlive() || child.info().command().isEmpty());
    }

    static void signal(String name, ProcessHandle target) {
        Peer.run("kill", "-" + name, Long.toString(target.pid())).expectSuccess();
    }

    /// Stalls the traffic of the connections that the peer has opened to this host.
    void unplug() {
        data.cut();
        control.cut();
    }

    void plug() {
        data.join();
        control.join();
    }

    @Override
    public void close() throws IOException {
        try (data;
                control) {
            Optional.ofNullable(process).ifPresent(Lockstep::close);
            if (embedded != null) {
                embedded.node().crash();
                embedded.close();
            }
        }
    }
}
