package dev.lockstep.it.pair;

import dev.lockstep.block.Ports;
import dev.lockstep.it.Drives;
import dev.lockstep.it.FlushingGuest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// A host with a `colo node` whose image is on the drive `data` of [Drives].
final class DriveHost implements AutoCloseable {
    /// How all hosts are set up.
    ///
    /// @param stateDrive `data`, or `state` for a drive of its own
    /// @param options further options of the node, in which `BUFFERS` stands for a directory on the drive `data`
    record Setup(String fileSystem, String format, String stateDrive, String options) {}

    final Drives drives;
    private final Path directory;
    private final Setup setup;
    private final List<String> environment;
    private final List<String> driveNames;
    private final int targetPort = Ports.free();
    private final int monitorPort = Ports.free();
    private final StringBuilder earlierLogs = new StringBuilder();
    private @Nullable Lockstep node;

    DriveHost(Path directory, long seed, Setup setup, List<String> environment) throws IOException {
        this.directory = directory;
        this.setup = setup;
        this.environment = environment;
        driveNames = List.of("data", setup.stateDrive()).stream().distinct().toList();
        drives = new Drives(
                directory,
                seed,
                driveNames.stream().map(name -> name + "=" + setup.fileSystem()).toArray(String[]::new));
        Peer.run("qemu-img", "create", "-f", setup.format(), image(), "" + FlushingGuest.DISK_BYTES)
                .expectSuccess();
        drives.run("sync data disk");
    }

    private String image() {
        return drives.outside("data/disk").toString();
    }

    /// Returns the options that make another host's node the peer of this one.
    String asPeer() {
        return "--peer 127.0.0.1:%d --peer-monitor 127.0.0.1:%d".formatted(targetPort, monitorPort);
    }

    /// Returns the option that names this host as a member.
    String asMember() {
        return "--member %s=127.0.0.1:%d,127.0.0.1:%d".formatted(name(), targetPort, monitorPort);
    }

    String name() {
        return directory.getFileName().toString();
    }

    /// Starts the node unless it runs.
    ///
    /// @param protocol the options that name the other nodes
    void start(String protocol) {
        if (node == null) {
            node = drives.start(
                    environment,
                    ("colo node --name vm1 -f %s --disk %s --state %s --export unix:%s --insecure"
                                    + " --listen 127.0.0.1:%d --monitor 127.0.0.1:%d"
                                    + " --io-timeout 7 %s %s")
                            .formatted(
                                    setup.format(),
                                    drives.inside("data/disk"),
                                    drives.inside(setup.stateDrive() + "/pair"),
                                    directory.resolve("sock"),
                                    targetPort,
                                    monitorPort,
                                    protocol,
                                    setup.options().replace("BUFFERS", "" + drives.inside("data/buffers"))));
        }
    }

    Lockstep node() {
        return Objects.requireNonNull(node);
    }

    String uri() {
        return "nbd+unix:///vm1?socket=" + directory.resolve("sock");
    }

    /// Returns the reply to a QMP command, which may be an error.
    JsonNode attempt(String command) {
        try (Monitor monitor = new Monitor("127.0.0.1:" + monitorPort)) {
            return monitor.attempt(command, "{}");
        }
    }

    /// Returns the role, the state and the disk's state, such as `primary running up-to-date`.
    String status() {
        JsonNode status = attempt("colo-status").path("return");
        return "%s %s %s"
                .formatted(
                        status.path("role").asString(),
                        status.path("state").asString(),
                        status.path("disk").asString());
    }

    /// Kills the node, if it runs. The page cache remains.
    void kill() {
        if (node != null) {
            earlierLogs.append(node.errors()).append("(killed)\n");
            node.close();
            node = null;
        }
    }

    /// Suspends the node, so that it cannot react to the power cut that follows.
    void suspend() {
        if (node != null && node.isAlive()) {
            node.signal("STOP");
        }
    }

    /// Cuts the power after the kernel has written back some pages, and boots without starting the node.
    void cutPower() {
        suspend();
        drives.run("scatter data disk");
        driveNames.forEach(name -> drives.run("cut " + name));
        kill();
        driveNames.forEach(name -> drives.run("boot " + name));
    }

    /// Returns the guest's data as QEMU reads it, after checking the image's metadata. The node does not run.
    byte[] content() throws IOException {
        if (setup.format().equals("raw")) {
            return Files.readAllBytes(Path.of(image()));
        }
        Peer.Result check = Peer.run("qemu-img", "check", "-f", setup.format(), image());
        // Status 3 means leaked clusters, which a power cut may leave.
        if (check.exit() != 3) {
            check.expectSuccess();
        }
        Path raw = directory.resolve("content");
        Peer.run("qemu-img", "convert", "-f", setup.format(), image(), raw.toString())
                .expectSuccess();
        return Files.readAllBytes(raw);
    }

    @Override
    public void close() {
        drives.close();
        kill();
    }

    @Override
    public String toString() {
        return "%n--- %s%n%s%s".formatted(name(), earlierLogs, node == null ? "" : node.errors());
    }
}
