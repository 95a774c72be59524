package dev.lockstep.it.member;

import dev.lockstep.it.Drives;
import dev.lockstep.it.FlushingGuest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.Peer;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// A host that keeps a copy of the volume `vm1`: a network namespace on a switch, a drive of [Drives], and a node.
final class MemberHost implements AutoCloseable {
    static final String METRICS = "127.0.0.1:10822";

    /// Also the member's name.
    final String address;

    final Namespace network = new Namespace();
    final Drives drives;
    final Path directory;

    private final int number;
    private final StringBuilder earlierLogs = new StringBuilder();
    private @Nullable Lockstep node;

    MemberHost(Namespace lan, int number, Path directory, long seed) throws IOException {
        this.number = number;
        this.directory = directory;
        address = lan.plug(network, number);
        drives = new Drives(directory, seed, "data=ext4");
        try (RandomAccessFile disk = new RandomAccessFile(disk().toFile(), "rw")) {
            disk.setLength(FlushingGuest.DISK_BYTES);
        }
        drives.run("sync data disk");
    }

    /// Returns the node's disk as the test sees it.
    Path disk() {
        return drives.outside("data/disk");
    }

    Path config() {
        return directory.resolve("vm1.pair");
    }

    /// Returns the file to which each role hook appends the role and the trigger.
    Path hookLog() {
        return directory.resolve("hooks");
    }

    /// Writes the configuration file, with this host's hooks.
    void configure(String options) throws IOException {
        String hook = "echo $LOCKSTEP_ROLE $LOCKSTEP_TRIGGER >>" + hookLog();
        Files.writeString(
                config(),
                options.replaceAll("(?m)^on-\\w+ = .*\n", "")
                        + "on-promote = %1$s\non-demote = %1$s\n".formatted(hook));
    }

    /// Starts the node unless it runs. All hosts share one file system, so each needs its own paths.
    void start() {
        if (node == null) {
            node = drives.start(
                    network.enter().command(),
                    "colo node --config %s --disk %s --export unix:%s"
                            .formatted(config(), drives.inside("data/disk"), directory.resolve("sock")));
        }
    }

    Lockstep node() {
        return Objects.requireNonNull(node);
    }

    String uri() {
        return "nbd+unix:///vm1?socket=" + directory.resolve("sock");
    }

    /// Runs a control command of `lockstep` with this host's configuration.
    Peer.Result run(String command) {
        return runProgram("lockstep " + command);
    }

    /// Runs a program of the checkout. Programs in the host's directory replace those of the system.
    Peer.Result runProgram(String command) {
        ProcessBuilder shell = network.enter((Lockstep.ROOT + "/" + command).split(" ", -1));
        shell.environment().merge("PATH", directory + ":" + Lockstep.ROOT + ":", (path, first) -> first + path);
        shell.environment().put("LOCKSTEP_NO_BUILD", "1");
        shell.environment().put("LOCKSTEP_CONFIG_DIR", directory.toString());
        return Peer.run(shell, Lockstep.RUN_LIMIT);
    }

    /// Returns a page of the node's `--metrics` port.
    String page(String path) {
        return Peer.run(network.enter("curl", "-fsS", "--noproxy", "*", METRICS + path), Lockstep.RUN_LIMIT)
                .expectSuccess()
                .output();
    }

    /// Returns `colo-status` from the status page, because each `colo status` starts a JVM.
    JsonNode status() {
        try {
            return Json.parse(page("/status.json")).path("pair");
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Unplugs the network cable until [Namespace#restoreLinks].
    void isolate() {
        network.cut(number);
    }

    /// Kills the node, if it runs. The page cache remains.
    void kill() {
        if (node != null) {
            earlierLogs.append(node.errors()).append("(killed)\n");
            node.close();
            node = null;
        }
    }

    /// Stops the node, so that it cannot react to the power cut that follows.
    void suspend() {
        if (node != null) {
            node.signal("STOP");
        }
    }

    /// Cuts the power after the kernel has written back some pages, and boots without the network and the node.
    void cutPower() {
        suspend();
        isolate();
        drives.run("scatter data disk");
        drives.run("cut data");
        kill();
        drives.run("boot data");
    }

    @Override
    public void close() {
        drives.close();
        kill();
        network.close();
    }

    /// Returns everything that the node has logged.
    String log() {
        return "%n--- %s%n%s%s".formatted(address, earlierLogs, node == null ? "" : node.errors());
    }

    @Override
    public String toString() {
        return address;
    }
}
