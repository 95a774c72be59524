package dev.lockstep.it;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.Ports;
import java.io.IOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/// A single-member etcd cluster on loopback, with its data in a given directory.
final class Etcd implements AutoCloseable {
    private static final String USER = "vm1";
    private static final String PASSWORD = "correct";

    private final Path directory;
    private final int port = Ports.free();
    private final int peerPort = Ports.free();
    private final boolean secured;
    private Process process;
    private String data = "etcd";

    Etcd(Path directory) {
        this(directory, false);
    }

    private Etcd(Path directory, boolean secured) {
        this.directory = directory;
        this.secured = secured;
        process = start();
    }

    /// Starts a member that requires a client certificate and a password. Its tokens expire every second.
    ///
    /// @param directory an empty directory
    static Etcd secured(Path directory) throws IOException {
        TlsPairIT.certificate(directory, "ca");
        TlsPairIT.certificate(directory, "server", "-addext", "subjectAltName=IP:127.0.0.1");
        TlsPairIT.certificate(directory, "client", "-subj", "/O=pairs");
        Files.writeString(directory.resolve("password"), PASSWORD + "\r\n");
        Etcd etcd = new Etcd(directory, true);
        etcd.control("user add root:secret");
        etcd.control("user grant-role root root");
        etcd.control("user add %s:%s".formatted(USER, PASSWORD));
        etcd.control("role add pairs");
        etcd.control("role grant-permission pairs readwrite lockstep/ --prefix=true");
        etcd.control("user grant-role %s pairs".formatted(USER));
        etcd.control("auth enable");
        return etcd;
    }

    /// Runs `etcdctl` and returns its output.
    String control(String command) {
        String access = secured
                ? "--endpoints=https://127.0.0.1:%d --cacert=%s --cert=%s --key=%s "
                        .formatted(
                                port,
                                directory.resolve("ca-cert.pem"),
                                directory.resolve("client-cert.pem"),
                                directory.resolve("client-key.pem"))
                : "--endpoints=127.0.0.1:%d ".formatted(port);
        return Peer.run(("etcdctl " + access + command).split(" ", -1))
                .expectSuccess()
                .output();
    }

    /// Kills the member and starts it again with its data.
    void restart() {
        close();
        process = start();
    }

    /// Kills the member and starts it from a snapshot, at the same addresses and with the same cluster ID.
    void restore(Path snapshot) {
        data += "-restored";
        control("snapshot restore %s --data-dir=%s --initial-cluster=default=%3$s --initial-advertise-peer-urls=%3$s"
                .formatted(snapshot, directory.resolve(data), "http://127.0.0.1:" + peerPort));
        restart();
    }

    /// Returns the options that make a node use this cluster as its arbiter.
    List<String> options() {
        String members = "127.0.0.1:" + port;
        return secured
                ? List.of(
                        "--arbiter",
                        "etcd://" + USER + "@" + members,
                        "--arbiter-password",
                        directory.resolve("password").toString(),
                        "--arbiter-certificates",
                        directory.toString())
                : List.of("--arbiter", "etcd://" + members);
    }

    int port() {
        return port;
    }

    /// Kills the member.
    @Override
    public void close() {
        process.destroyForcibly();
        await().until(() -> !process.isAlive());
    }

    private Process start() {
        String peer = "http://127.0.0.1:" + peerPort;
        String client = (secured ? "https" : "http") + "://127.0.0.1:" + port;
        List<String> command = new ArrayList<>(List.of(
                "etcd",
                "--data-dir=" + directory.resolve(data),
                "--heartbeat-interval=20",
                "--election-timeout=200",
                "--listen-client-urls=" + client,
                "--advertise-client-urls=" + client,
                "--listen-peer-urls=" + peer,
                "--initial-advertise-peer-urls=" + peer,
                "--initial-cluster=default=" + peer));
        if (secured) {
            command.addAll(List.of(
                    "--client-cert-auth",
                    "--trusted-ca-file=" + directory.resolve("ca-cert.pem"),
                    "--cert-file=" + directory.resolve("server-cert.pem"),
                    "--key-file=" + directory.resolve("server-key.pem"),
                    "--auth-token-ttl=1"));
        }
        Process started = Peer.start(directory.resolve("etcd.log"), command.toArray(String[]::new));
        await().atMost(Duration.ofMinutes(1)).until(this::answers);
        return started;
    }

    private boolean answers() {
        try (Socket _ = new Socket(InetAddress.getLoopbackAddress(), port)) {
            return true;
        } catch (IOException _) {
            return false;
        }
    }
}
