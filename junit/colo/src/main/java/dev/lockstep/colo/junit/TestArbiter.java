package dev.lockstep.colo.junit;

import dev.lockstep.colo.arbiter.ArbiterOptions;
import java.io.IOException;
import java.net.InetAddress;
import java.net.Proxy;
import java.net.ServerSocket;
import java.net.URI;
import java.net.URLConnection;
import java.nio.file.Files;
import java.nio.file.Path;

/// An etcd process on loopback, which arbitrates for the members of one test.
final class TestArbiter implements AutoCloseable {
    private static final int TIMEOUT_MILLIS = 1000;

    private final Path log;
    private final String address;
    private final Process process;

    /// Starts the program `etcd` from the `PATH`, with its files in a directory.
    TestArbiter(Path directory) throws IOException {
        log = directory.resolve("etcd.log");
        String peer;
        try (ServerSocket first = freePort();
                ServerSocket second = freePort()) {
            address = "127.0.0.1:" + first.getLocalPort();
            peer = "http://127.0.0.1:" + second.getLocalPort();
        }
        ProcessBuilder etcd = new ProcessBuilder(
                "etcd",
                "--data-dir=" + directory.resolve("etcd"),
                "--heartbeat-interval=20",
                "--election-timeout=200",
                "--listen-client-urls=http://" + address,
                "--advertise-client-urls=http://" + address,
                "--listen-peer-urls=" + peer,
                "--initial-advertise-peer-urls=" + peer,
                "--initial-cluster=default=" + peer);
        try {
            process =
                    etcd.redirectErrorStream(true).redirectOutput(log.toFile()).start();
        } catch (IOException e) {
            throw new IOException(
                    "@WithPair with more than two members needs the program etcd on the PATH; install it, on Debian as etcd-server",
                    e);
        }
    }

    private static ServerSocket freePort() throws IOException {
        return new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
    }

    /// Waits until etcd serves requests, and returns how a node reaches it.
    ArbiterOptions await() throws IOException, InterruptedException {
        boolean _ = TestPair.poll("etcd to start", () -> !process.isAlive() || isHealthy(), done -> done);
        if (!process.isAlive()) {
            throw new IOException("etcd has exited: " + Files.readString(log));
        }
        return ArbiterOptions.parse("etcd://" + address, null, null, null);
    }

    private boolean isHealthy() {
        try {
            URLConnection request =
                    URI.create("http://%s/health".formatted(address)).toURL().openConnection(Proxy.NO_PROXY);
            request.setConnectTimeout(TIMEOUT_MILLIS);
            request.setReadTimeout(TIMEOUT_MILLIS);
            // An unhealthy member answers with an error status.
            request.getInputStream().close();
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    @Override
    public void close() {
        Process _ = process.destroyForcibly().onExit().join();
    }
}
