package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/// The hosts of the quorum `q` in this JVM. The host N has the address 127.0.0.N and the directory `N`.
final class NamedQuorum implements AutoCloseable {
    private static final int BLOCK_BYTES = 4096;

    final CommandRunner runner;
    private final Path directory;
    private final Map<Integer, ServerProcess.Server> servers = new HashMap<>();

    NamedQuorum(Path directory) throws IOException {
        this.directory = directory;
        runner = new CommandRunner(directory);
        for (int host = 1; host <= 4; host++) {
            Files.createDirectory(directory.resolve("" + host));
        }
    }

    /// Returns the first of three free ports, below those that the kernel gives to clients.
    static int freePorts() {
        return IntStream.iterate(21_000 + (int) (ProcessHandle.current().pid() % 2000) * 3, it -> it + 3)
                .filter(first -> IntStream.range(first, first + 3).allMatch(NamedQuorum::isFree))
                .findFirst()
                .orElseThrow();
    }

    private static boolean isFree(int port) {
        try (ServerSocket _ = new ServerSocket(port, 1, InetAddress.getLoopbackAddress())) {
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    /// Returns the child that a host has.
    static String child(int host) {
        return "127.0.0.%d:@%1$d/disk.raw".formatted(host);
    }

    /// Runs `create` on the first host.
    String create(int status, String fragment, String arguments) {
        return runner.expect(
                status,
                fragment,
                "quorum create q --dir @1 --node 127.0.0.1 --port %d %s".formatted(freePorts(), arguments));
    }

    /// Creates a quorum of 4 MiB with one child on each of some hosts, none of which is started.
    void createOn(int hosts) {
        String children =
                IntStream.rangeClosed(1, hosts).mapToObj(NamedQuorum::child).collect(Collectors.joining(" "));
        create(0, "lockstep quorum join q.join", "--size 4M " + children);
        IntStream.rangeClosed(2, hosts).forEach(host -> join(host, 1));
    }

    void join(int host, int inviter) {
        runner.expect(0, "Joined", "quorum join @%d/q.join --dir @%d --node 127.0.0.%2$d".formatted(inviter, host));
    }

    void start(int... hosts) {
        for (int host : hosts) {
            String config = directory.resolve(host + "/q.quorum").toString();
            int status = ServerProcess.runEmbedded(
                    () -> Main.execute("quorum", "serve", "--config", config), server -> servers.put(host, server));
            assertEquals(0, status);
        }
    }

    void stop(int... hosts) throws IOException {
        for (int host : hosts) {
            servers.remove(host).closing().close();
        }
    }

    /// Runs a subcommand of `lockstep quorum` on a host.
    String run(int host, int status, String fragment, String command) {
        return runner.expect(status, fragment, "quorum %s --config @%d/q.quorum".formatted(command, host));
    }

    String awaitHealthy(int host) {
        return run(host, 0, "healthy", "status --wait");
    }

    RemoteDevice connect(int host) throws BlockException {
        NbdUri uri = new NbdUri(new Address.Unix(directory.resolve(host + "/q.sock")), "q");
        return RemoteDevice.open(RemoteOptions.of(uri).withOpenTimeout(Duration.ofMinutes(1)));
    }

    static void write(RemoteDevice disk, int block, int value) throws BlockException {
        disk.write((long) block * BLOCK_BYTES, filled(value), WriteFlag.DURABLE);
    }

    static void assertBlock(RemoteDevice disk, int block, int value) throws BlockException {
        ByteBuffer found = ByteBuffer.allocate(BLOCK_BYTES);
        disk.read((long) block * BLOCK_BYTES, found);
        assertEquals(filled(value), found.clear());
    }

    private static ByteBuffer filled(int value) {
        byte[] bytes = new byte[BLOCK_BYTES];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }

    void write(int host, int block, int value) throws BlockException {
        try (RemoteDevice disk = connect(host)) {
            write(disk, block, value);
        }
    }

    void assertBlock(int host, int block, int value) throws BlockException {
        try (RemoteDevice disk = connect(host)) {
            assertBlock(disk, block, value);
        }
    }

    @Override
    public void close() throws IOException {
        for (int host : List.copyOf(servers.keySet())) {
            stop(host);
        }
    }
}
