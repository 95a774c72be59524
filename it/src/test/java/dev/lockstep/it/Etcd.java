package dev.lockstep.it;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.Ports;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;

/// A member of an etcd cluster on loopback, with its data in a given directory.
public final class Etcd implements AutoCloseable {
    /// Where the programs come from.
    public enum Release {
        INSTALLED,
        /// etcd 3.5, from the package cache of `it/rigs/systemd-root`. Needs root.
        DEBIAN_13;

        String program(String name) {
            return this == INSTALLED
                    ? name
                    : Unpacked.DIRECTORY.resolve("usr/bin/" + name).toString();
        }
    }

    /// Unpacked on first use, and only once, because another JVM may be running the programs.
    private static final class Unpacked {
        static final Path DIRECTORY = Lockstep.ROOT.resolve("it/target/etcd");

        static {
            String unpack = """
                    root=$("$0"/systemd-root)
                    exec 9>"$1.lock"; flock 9
                    complete=$1/${root##*/}
                    [ ! -e "$complete" ] || exit 0
                    for deb in "$root"/var/cache/apt/archives/etcd-*; do dpkg-deb -x "$deb" "$1"; done
                    touch "$complete"
                    """;
            Peer.run(
                            new ProcessBuilder("bash", "-ec", unpack, Debian13.RIGS.toString(), DIRECTORY.toString()),
                            Duration.ofMinutes(8))
                    .expectSuccess();
        }
    }

    private static final String USER = "vm1";
    private static final String PASSWORD = "correct";
    private static final int RESPONSE_TIMEOUT_MILLIS = 5000;

    private final Path directory;
    private final Release release;
    private final int port = Ports.free();
    private final int peerPort = Ports.free();
    private int advertisedPort = peerPort;
    private final boolean secured;
    private List<Etcd> members = List.of(this);
    private String data = "etcd-" + port;

    @SuppressWarnings("NullAway.Init")
    private Process process;

    /// Starts a cluster of one member.
    public Etcd(Path directory) {
        this(directory, Release.INSTALLED);
    }

    /// Starts a cluster of one member.
    public Etcd(Path directory, Release release) {
        this(directory, release, false);
        start();
    }

    private Etcd(Path directory, Release release, boolean secured) {
        this.directory = directory;
        this.release = release;
        this.secured = secured;
    }

    /// Starts a cluster that requires a client certificate and a password. Its tokens expire every second.
    ///
    /// @param directory an empty directory
    public static List<Etcd> secured(Path directory, Release release, int size) throws IOException {
        Certificates.create(directory, "ca");
        Certificates.create(directory, "server", "-addext", "subjectAltName=IP:127.0.0.1");
        Certificates.create(directory, "client", "-subj", "/O=pairs");
        Files.writeString(directory.resolve("password"), PASSWORD + "\r\n");
        List<Etcd> members = Stream.generate(() -> new Etcd(directory, release, true))
                .limit(size)
                .toList();
        for (Etcd member : members) {
            member.members = members;
            member.start();
        }
        Etcd etcd = members.getFirst();
        await().atMost(Duration.ofMinutes(1)).untilAsserted(() -> etcd.control("get x"));
        etcd.control("user add root:secret");
        etcd.control("user grant-role root root");
        etcd.control("user add %s:%s".formatted(USER, PASSWORD));
        etcd.control("role add pairs");
        etcd.control("role grant-permission pairs readwrite lockstep/ --prefix=true");
        etcd.control("user grant-role %s pairs".formatted(USER));
        etcd.control("auth enable");
        return members;
    }

    /// Starts another cluster with this one's cluster ID, as two members with default settings have.
    public Etcd startNamesake() {
        Etcd other = new Etcd(directory, release, false);
        other.advertisedPort = advertisedPort;
        other.start();
        return other;
    }

    /// Runs `etcdctl` and returns its output.
    public String control(String command) {
        String access = secured
                ? "--endpoints=https://127.0.0.1:%d --cacert=%s --cert=%s --key=%s "
                        .formatted(
                                port,
                                directory.resolve("ca-cert.pem"),
                                directory.resolve("client-cert.pem"),
                                directory.resolve("client-key.pem"))
                : "--endpoints=127.0.0.1:%d ".formatted(port);
        return Peer.run((release.program("etcdctl") + " " + access + command).split(" ", -1))
                .expectSuccess()
                .output();
    }

    /// Starts to write the changes below a prefix to a file, as lines of JSON. The caller stops the process.
    public Process watch(String prefix, long firstRevision, Path file) {
        String command = "%s --endpoints=127.0.0.1:%d watch -w json --rev=%d --prefix %s"
                .formatted(release.program("etcdctl"), port, firstRevision, prefix);
        return Peer.start(file, command.split(" ", -1));
    }

    /// Stores the keys that `etcdctl get -w json` has listed, except those that belong to a lease.
    public void putAll(JsonNode keys) throws IOException, InterruptedException {
        try (var client = dev.lockstep.colo.arbiter.Etcd.open(arbiterOptions(), Duration.ofMinutes(1))) {
            for (JsonNode entry : keys) {
                if (!entry.has("lease")) {
                    JsonNode _ = client.call(
                            "kv/put",
                            Json.object()
                                    .put("key", entry.path("key").asString())
                                    .put("value", entry.path("value").asString()));
                }
            }
        }
    }

    /// Kills the member and starts it again with its data.
    public void restart() {
        close();
        start();
    }

    /// Kills the member and starts it without data, at the same addresses.
    public void restartEmpty() {
        data += "-empty";
        restart();
    }

    /// Kills the member and starts it from a snapshot, at the same addresses and with the same cluster ID.
    public void restore(Path snapshot) {
        data += "-restored";
        control("snapshot restore %s --data-dir=%s --name=%d --initial-cluster=%s --initial-advertise-peer-urls=%s"
                .formatted(snapshot, directory.resolve(data), port, initialCluster(), peerUrl()));
        restart();
    }

    /// Returns the options that make a node use this cluster as its arbiter.
    public List<String> options() {
        ArbiterOptions options = arbiterOptions();
        return secured
                ? List.of(
                        "--arbiter",
                        url(),
                        "--arbiter-password",
                        String.valueOf(options.password()),
                        "--arbiter-certificates",
                        String.valueOf(options.certificates()))
                : List.of("--arbiter", url());
    }

    public ArbiterOptions arbiterOptions() {
        return ArbiterOptions.parse(
                url(), secured ? directory.resolve("password") : null, secured ? directory : null, null);
    }

    private String url() {
        return members.stream()
                .map(member -> "127.0.0.1:" + member.port)
                .collect(Collectors.joining(",", secured ? "etcd://" + USER + "@" : "etcd://", ""));
    }

    /// Whether this member of a secured cluster is running and is the leader.
    public boolean isLeader() throws IOException {
        if (!process.isAlive()) {
            return false;
        }
        JsonNode status = Json.parse(control("--user=root:secret endpoint status -w json"))
                .path(0)
                .path("Status");
        return status.path("leader").equals(status.path("header").path("member_id"));
    }

    public int port() {
        return port;
    }

    /// Kills the member.
    @Override
    public void close() {
        process.destroyForcibly();
        await().until(() -> !process.isAlive());
    }

    private String peerUrl() {
        return "http://127.0.0.1:" + advertisedPort;
    }

    private String initialCluster() {
        return members.stream().map(each -> each.port + "=" + each.peerUrl()).collect(Collectors.joining(","));
    }

    private void start() {
        String peer = peerUrl();
        // A single member starts sooner with a short election. Several would hold needless elections on a busy machine.
        int electionMillis = members.size() == 1 ? 200 : 1000;
        String client = (secured ? "https" : "http") + "://127.0.0.1:" + port;
        List<String> command = new ArrayList<>(List.of(
                release.program("etcd"),
                "--name=" + port,
                "--data-dir=" + directory.resolve(data),
                "--heartbeat-interval=20",
                "--election-timeout=" + electionMillis,
                "--listen-client-urls=" + client,
                "--advertise-client-urls=" + client,
                "--listen-peer-urls=http://127.0.0.1:" + peerPort,
                "--initial-advertise-peer-urls=" + peer,
                "--initial-cluster=" + initialCluster()));
        if (secured) {
            command.addAll(List.of(
                    "--client-cert-auth",
                    "--trusted-ca-file=" + directory.resolve("ca-cert.pem"),
                    "--cert-file=" + directory.resolve("server-cert.pem"),
                    "--key-file=" + directory.resolve("server-key.pem"),
                    "--auth-token-ttl=1"));
        }
        process = Peer.start(directory.resolve(data + ".log"), command.toArray(String[]::new));
        await().atMost(Duration.ofMinutes(1))
                .failFast("etcd has exited", () -> !process.isAlive())
                .until(this::answers);
    }

    /// etcd listens before its election, and responds only after it. A member of a secured cluster only has to listen,
    /// because its election may need members that start later.
    private boolean answers() {
        try (Socket socket = new Socket(InetAddress.getLoopbackAddress(), port)) {
            if (secured) {
                return true;
            }
            socket.setSoTimeout(RESPONSE_TIMEOUT_MILLIS);
            socket.getOutputStream().write("GET /version HTTP/1.0\r\n\r\n".getBytes(StandardCharsets.US_ASCII));
            return socket.getInputStream().read() >= 0;
        } catch (IOException _) {
            return false;
        }
    }
}
