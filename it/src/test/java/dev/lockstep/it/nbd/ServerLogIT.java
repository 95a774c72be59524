package dev.lockstep.it.nbd;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.it.Certificates;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The default log names each reason for which a server fails or rejects clients, once.
@NeedsPeers
class ServerLogIT {
    private static final String MEMORY = "driver=memory,size=1M";

    @TempDir
    Path directory;

    private static Lockstep serve(Map<String, String> environment, String image, String... options) {
        return Lockstep.start(
                environment,
                Stream.concat(Stream.of("nbd", "-t", "-p", "0", "--image-opts", image), Stream.of(options))
                        .toArray(String[]::new));
    }

    private static int port(Lockstep server) {
        return ((Address.Tcp) NbdUri.parse(server.uri()).address()).port();
    }

    private static void awaitOnce(Lockstep server, String text) {
        await().atMost(Duration.ofMinutes(1))
                .untilAsserted(() -> assertEquals(
                        1,
                        server.warnings().stream()
                                .filter(line -> line.contains(text))
                                .count(),
                        server::errors));
        assertFalse(server.errors().contains("[]"), server::errors);
    }

    @Test
    void disk_errors_and_rejected_clients_are_logged_once() throws IOException {
        String image = "driver=blkdebug,image.driver=memory,image.size=1M"
                + ",inject-error.0.event=none,inject-error.0.iotype=write,inject-error.0.errno=28"
                + ",inject-error.1.event=none,inject-error.1.iotype=read,inject-error.1.errno=5";
        try (Lockstep server = serve(Map.of(), image, "-b", "127.0.0.1", "--allow-from", "127.0.0.1")) {
            InetAddress local = InetAddress.ofLiteral("127.0.0.1");
            for (int round = 0; round < 2; round++) {
                Guest.runFailing(server.uri(), "write 0 4k", "write 8k 4k", "read 0 4k");
                assertNotEquals(
                        0, Peer.run("nbdinfo", server.uri() + "absent" + round).exit());
                try (Socket other = new Socket(local, port(server), InetAddress.ofLiteral("127.0.0.2"), 0)) {
                    assertEquals(-1, other.getInputStream().read());
                }
            }
            try (Socket _ = new Socket(local, port(server));
                    Socket _ = new Socket(local, port(server))) {
                awaitOnce(server, "connection limit of 1");
            }
            awaitOnce(server, "free space");
            awaitOnce(server, "a read request failed");
            awaitOnce(server, "not present");
            awaitOnce(server, "127.0.0.2, which is not in the allowed networks");
        }
    }

    @Test
    void a_name_starts_no_line_in_a_warning_or_an_error() throws IOException {
        String name = "it's\nERROR forged";
        Files.write(directory.resolve(name), new byte[1 << 20]);
        String _ = Lockstep.succeed("img", "create", "-f", "qcow2", "-F", "raw", "-b", name, directory + "/top");

        // The command warns that it has guessed the format, and that a backing file is read-only.
        String warnings = Lockstep.runIn(directory, "io", "-c", "flush", name).errors();
        String error = Lockstep.runIn(directory, "img", "resize", "-f", "raw", name, "2M")
                .errors();

        assertTrue(warnings.contains("it's\\nERROR forged"), warnings);
        assertFalse((warnings + error).contains("\nERROR"), warnings + error);
        assertTrue(error.contains("lockstep img release $'%s/it\\047s\\nERROR forged'\n".formatted(directory)), error);
    }

    @Test
    void a_lack_of_descriptors_is_logged_and_passes() throws IOException {
        try (Lockstep server = serve(Map.of(), MEMORY, "-b", "127.0.0.1", "-e", "0")) {
            Guest.run(server.uri(), "read 0 4k");
            Peer.run("prlimit", "--pid", "" + server.pid(), "--nofile=100:100").expectSuccess();
            List<Socket> clients = new ArrayList<>();
            for (int count = 0; count < 120; count++) {
                clients.add(new Socket(InetAddress.ofLiteral("127.0.0.1"), port(server)));
            }
            awaitOnce(server, "Too many open files");
            for (Socket client : clients) {
                client.close();
            }
            Guest.run(server.uri(), "read 0 4k");
        }
    }

    @Test
    void an_expired_certificate_and_an_unauthorized_client_are_logged() {
        Stream.of("ca", "client").forEach(name -> Certificates.create(directory, name));
        Certificates.create(
                directory, "server", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:false");
        try (Lockstep server = serve(
                Map.of(),
                MEMORY,
                "-b",
                "127.0.0.1",
                "-e",
                "0",
                "--object",
                "tls-creds-x509,id=t,endpoint=server,dir=" + directory,
                "--tls-creds",
                "t",
                "--object",
                "authz-simple,id=a,identity=CN=other",
                "--tls-authz",
                "a")) {
            String uri = "nbds://127.0.0.1:%d/?tls-certificates=%s".formatted(port(server), directory);
            assertNotEquals(0, Peer.run("nbdinfo", uri).exit());
            awaitOnce(server, "'CN=client' is not authorized");
            assertNotEquals(
                    0, Peer.run("nbdinfo", "nbd://127.0.0.1:" + port(server)).exit());
            awaitOnce(server, "it does not use TLS");

            String expire = "openssl req -new -key server-key.pem -subj /CN=server | openssl x509 -req -days -1"
                    + " -CA ca-cert.pem -CAkey ca-key.pem -out server-cert.pem";
            Peer.run("sh", "-c", "cd \"$0\" && " + expire, directory.toString()).expectSuccess();
            assertNotEquals(0, Peer.run("nbdinfo", uri).exit());
            assertNotEquals(0, Peer.run("nbdinfo", uri).exit());
            awaitOnce(server, "server-cert.pem expired at");
        }
    }

    @Test
    void an_open_server_has_both_versions_and_one_warning() {
        try (Lockstep server = serve(Map.of(), MEMORY, "-b", "*")) {
            assertTrue(server.uri().startsWith("nbd://127.0.0.1:"), server.uri());
            Guest.run(server.uri(), "read 0 4k");
            Guest.run("nbd://[::1]:" + port(server), "read 0 4k");
            awaitOnce(server, "on all addresses without TLS");
        }
    }

    @Test
    void every_listener_binds_all_addresses_of_a_name_and_no_others() throws IOException {
        Path hosts = Files.writeString(
                directory.resolve("hosts"), "127.0.0.2 both\n::1 both\n192.0.2.1 both\n127.0.0.2 local\n::1 local\n");
        Map<String, String> names = Map.of("LOCKSTEP_JAVA_OPTS", "-Djdk.net.hosts.file=" + hosts);
        int monitor = Ports.free();
        int metrics = Ports.free();
        int ipv4 = Ports.free();
        try (Lockstep server = serve(
                names,
                MEMORY,
                "-r",
                "-b",
                "both",
                "--listen",
                "0.0.0.0:" + ipv4,
                "--monitor",
                "local:" + monitor,
                "--metrics",
                "0.0.0.0:" + metrics)) {
            int named =
                    ((Address.Tcp) NbdUri.parse(server.uri().split(" ", -1)[0]).address()).port();
            for (int port : List.of(named, monitor)) {
                new Socket(InetAddress.ofLiteral("127.0.0.2"), port).close();
                new Socket(InetAddress.ofLiteral("::1"), port).close();
                assertThrows(IOException.class, () -> new Socket(InetAddress.ofLiteral("127.0.0.1"), port).close());
            }
            for (int port : List.of(ipv4, metrics)) {
                new Socket(InetAddress.ofLiteral("127.0.0.1"), port).close();
                assertThrows(IOException.class, () -> new Socket(InetAddress.ofLiteral("::1"), port).close());
            }
            assertFalse(server.errors().contains("without TLS"), server::errors);
        }
    }
}
