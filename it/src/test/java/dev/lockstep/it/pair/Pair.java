package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.Ports;
import dev.lockstep.it.Link;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import tools.jackson.databind.JsonNode;

/// The two nodes of a pair named `vm1` in one directory. Their replication and monitor connections each pass
/// through a [Link], so that a test can cut the network.
public final class Pair implements AutoCloseable {
    static final String NAME = "vm1";

    /// The option for nodes in tests. A busy machine can stall a node for longer than the default of one second.
    public static final String HEARTBEAT_TIMEOUT = "--heartbeat-timeout=10";

    final Path directory;
    public final Path primaryDisk;
    public final Path secondaryDisk;
    private final String format;
    private final int targetPort = Ports.free();
    private final int monitorPort = Ports.free();
    final Link targetLink;
    final Link monitorLink;
    private final List<Lockstep> started = new ArrayList<>();
    private String heartbeatTimeout = HEARTBEAT_TIMEOUT;

    /// Creates two empty raw disks of the same size, without starting the nodes.
    public Pair(Path directory, long size) {
        this(directory, size, "raw");
    }

    /// Creates two empty disks of the given format.
    Pair(Path directory, long size, String format) {
        this.directory = directory;
        targetLink = new Link(targetPort);
        monitorLink = new Link(monitorPort);
        this.format = format;
        primaryDisk = disk(directory.resolve("P." + format), size);
        secondaryDisk = disk(directory.resolve("S." + format), size);
    }

    /// Shortens the heartbeat time-out of the nodes that start from now on, for a test of a silent peer.
    void useShortHeartbeatTimeout() {
        heartbeatTimeout = "--heartbeat-timeout=4";
    }

    public Lockstep startSecondary(String... more) {
        return start(Map.of(), secondaryCommand(more));
    }

    /// The command line of the secondary, in `colo` mode with its buffers in RAM unless `more` overrides that.
    public String[] secondaryCommand(String... more) {
        List<String> command = new ArrayList<>(List.of(
                "colo",
                "secondary",
                "--name",
                NAME,
                "--disk",
                secondaryDisk.toString(),
                "-f",
                format,
                "--listen",
                "127.0.0.1:" + targetPort,
                "--export",
                "unix:" + directory.resolve("s.sock"),
                "--monitor",
                secondaryMonitor()));
        command.addAll(List.of("--mode", "colo", "--buffers", "ram"));
        return replaced(command, more);
    }

    public Lockstep startPrimary(String... more) {
        return startPrimary(Map.of(), more);
    }

    /// Starts the primary with additional environment variables.
    public Lockstep startPrimary(Map<String, String> environment, String... more) {
        return start(environment, primaryCommand(more));
    }

    public String[] primaryCommand(String... more) {
        List<String> command = new ArrayList<>(List.of(
                "colo",
                "primary",
                "--name",
                NAME,
                "--disk",
                primaryDisk.toString(),
                "-f",
                format,
                "--secondary",
                secondaryUri(),
                "--secondary-monitor",
                "127.0.0.1:" + monitorLink.port(),
                "--export",
                "unix:" + directory.resolve("p.sock"),
                "--monitor",
                primaryMonitor()));
        return replaced(command, more);
    }

    /// Returns a command with options added or their values replaced.
    private static String[] replaced(List<String> command, String... more) {
        for (String option : more) {
            int index = command.indexOf(option);
            if (option.startsWith("--") && index >= 0) {
                command.subList(index, index + 2).clear();
            }
        }
        command.addAll(List.of(more));
        return command.toArray(String[]::new);
    }

    String secondaryUri() {
        return "nbd://127.0.0.1:" + targetLink.port() + "/" + NAME;
    }

    public String primaryMonitor() {
        return "unix:" + directory.resolve("p.mon");
    }

    /// Returns the address of the secondary's monitor that bypasses the link.
    public String secondaryMonitor() {
        return "127.0.0.1:" + monitorPort;
    }

    public JsonNode primaryStatus() {
        return status(primaryMonitor());
    }

    public JsonNode secondaryStatus() {
        return status(secondaryMonitor());
    }

    /// Returns a node's status.
    public static JsonNode status(String monitor) {
        try (Monitor asked = new Monitor(monitor)) {
            return asked.execute("colo-status", "{}");
        }
    }

    /// Asks the primary for a checkpoint, which must succeed.
    public void checkpoint() {
        try (Monitor monitor = new Monitor(primaryMonitor())) {
            monitor.execute("colo-checkpoint-now", "{}");
        }
    }

    public Peer.Result failover(String... more) {
        List<String> command = new ArrayList<>(List.of("colo", "failover", "--monitor", secondaryMonitor()));
        command.addAll(List.of(more));
        return Tool.run(command.toArray(String[]::new));
    }

    /// Asks the primary to reconnect to its secondary and resynchronise it.
    public Peer.Result resync(String... more) {
        List<String> command = new ArrayList<>(List.of(
                "colo",
                "resync",
                "--secondary",
                secondaryUri(),
                "--secondary-monitor",
                "127.0.0.1:" + monitorLink.port(),
                "--monitor",
                primaryMonitor()));
        command.addAll(List.of(more));
        return Tool.run(command.toArray(String[]::new));
    }

    /// The port that the secondary listens on for its primary's writes.
    int targetPort() {
        return targetPort;
    }

    /// Waits until a node is in the given state.
    public static void awaitState(String monitor, String state) {
        await().atMost(Duration.ofMinutes(1))
                .until(() -> status(monitor), it -> it.get("state").asString().equals(state));
    }

    /// Cuts the network between the nodes.
    void cutLink() {
        targetLink.cut();
        monitorLink.cut();
    }

    /// Restores the network between the nodes.
    void joinLink() {
        targetLink.join();
        monitorLink.join();
    }

    @Override
    public void close() {
        started.forEach(Lockstep::close);
        targetLink.close();
        monitorLink.close();
    }

    private Lockstep start(Map<String, String> environment, String... command) {
        Lockstep node = Lockstep.start(environment, replaced(new ArrayList<>(List.of(command)), heartbeatTimeout));
        started.add(node);
        return node;
    }

    private static Path disk(Path file, long size) {
        if (file.toString().endsWith(".qcow2")) {
            Peer.run("qemu-img", "create", "-q", "-f", "qcow2", file.toString(), "" + size)
                    .expectSuccess();
            return file;
        }
        try (RandomAccessFile disk = new RandomAccessFile(file.toFile(), "rw")) {
            disk.setLength(size);
            return file;
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
