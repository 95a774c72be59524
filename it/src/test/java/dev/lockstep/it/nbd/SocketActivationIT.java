package dev.lockstep.it.nbd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests servers that inherit their sockets from a client or from systemd.
@NeedsPeers
class SocketActivationIT {
    private static final String SERVER = Lockstep.ROOT.resolve("lockstep").toString();

    @TempDir
    Path directory;

    private Path disk;

    @BeforeEach
    void makeDisk() throws IOException {
        disk = Files.write(directory.resolve("d.raw"), new byte[1 << 20]);
    }

    @Test
    void a_client_can_pass_a_listening_socket_to_the_server_it_starts() {
        Peer.Result size = Peer.run("nbdinfo", "--size", "--", "[", SERVER, "nbd", "-f", "raw", "" + disk, "]")
                .expectSuccess();
        assertEquals("1048576\n", size.output());
        assertEquals("", size.errors());
    }

    @Test
    void standard_input_that_is_a_socket_is_served() {
        Peer.Result client =
                Peer.run("/usr/bin/python3", "-c", """
                    import nbd, sys
                    h = nbd.NBD()
                    h.connect_command(sys.argv[1:])
                    h.pwrite(b"seven", 7)
                    print(h.get_size(), h.pread(5, 7).decode())
                    h.shutdown()
                    """, SERVER, "nbd", "-f", "raw", "--stdio", disk.toString());
        assertEquals("1048576 seven\n", client.expectSuccess().output());
        assertEquals("", client.errors());
    }

    @Test
    void standard_input_and_output_that_are_pipes_are_served() {
        Peer.Result client =
                Peer.run("/usr/bin/python3", "-c", """
                    import struct, subprocess, sys
                    server = subprocess.Popen(
                        sys.argv[1:], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
                    def ask(data, count):
                        server.stdin.write(data)
                        server.stdin.flush()
                        return server.stdout.read(count)
                    print(ask(b"", 18)[:16].decode())
                    choose = struct.pack(">I8sII", 3, b"IHAVEOPT", 1, 0)
                    print(struct.unpack(">QH", ask(choose, 10))[0])
                    read = struct.pack(">IHHQQI", 0x25609513, 0, 0, 42, 0, 4096)
                    print(len(ask(read, 16 + 4096)))
                    server.stdin.close()
                    print(len(server.stdout.read()), server.wait())
                    """, SERVER, "nbd", "-f", "raw", "--stdio", disk.toString());
        assertEquals(
                "NBDMAGICIHAVEOPT\n1048576\n4112\n0 0\n", client.expectSuccess().output());
        assertEquals("", client.errors());
    }

    @Test
    void allow_from_filters_an_inherited_tcp_socket_and_is_rejected_with_any_other() {
        Peer.Result client = Peer.run(
                "/usr/bin/python3",
                "-c",
                """
                    import socket, subprocess, sys
                    listener = socket.create_server(("127.0.0.1", 0))
                    for source in "127.0.0.1", "127.0.0.2":
                        client = socket.create_connection(listener.getsockname(), None, (source, 0))
                        with listener.accept()[0] as served:
                            server = subprocess.Popen(sys.argv[1:], stdin=served, stdout=served)
                        print(client.recv(8))
                        client.close()
                        server.wait()
                    print(subprocess.run(sys.argv[1:], input=b"").returncode)
                    """,
                SERVER,
                "nbd",
                "-f",
                "raw",
                "--stdio",
                "--allow-from=127.0.0.1",
                disk.toString());
        assertEquals("b'NBDMAGIC'\nb''\n1\n", client.expectSuccess().output());
        assertTrue(client.errors().contains("has no TCP socket"), client::errors);

        Peer.Result activated =
                Peer.run("nbdinfo", "--", "[", SERVER, "nbd", "-f", "raw", "--allow-from=127.0.0.1", "" + disk, "]");
        assertTrue(activated.errors().contains("has no TCP socket"), activated::errors);
    }

    @Test
    void systemd_can_pass_several_sockets_and_their_files_are_kept() throws Exception {
        Path socket = directory.resolve("sock");
        Path log = directory.resolve("log");
        Process systemd = Peer.start(
                log,
                "systemd-socket-activate",
                "-E",
                "LOCKSTEP_NO_BUILD=1",
                "-l",
                socket.toString(),
                "-l",
                directory.resolve("second").toString(),
                SERVER,
                "nbd",
                "-t",
                "-f",
                "raw",
                disk.toString());
        try {
            PeerServer.awaitListening(systemd, directory.resolve("second"), log);
            Guest.run("nbd+unix:///?socket=" + socket, "write -P 3 0 4k");
            Guest.run("nbd+unix:///?socket=" + directory.resolve("second"), "read -P 3 0 4k");
            systemd.destroy();
            assertEquals(0, systemd.waitFor(), () -> read(log));
            assertTrue(Files.exists(socket));
        } finally {
            systemd.destroyForcibly().waitFor();
        }
    }

    @Test
    void a_socket_in_the_abstract_namespace_is_served() {
        assertEquals("NBDMAGIC\n", passSocket("""
            socket.socket(socket.AF_UNIX)
            s.bind("\\0" + sys.argv[-1])
            s.listen()
            """, """
            c = socket.socket(socket.AF_UNIX)
            c.connect("\\0" + sys.argv[-1])
            print(c.recv(8, socket.MSG_WAITALL).decode())
            os.kill(child, signal.SIGTERM)
            """).expectSuccess().output());
    }

    @Test
    void an_unusable_socket_gives_a_one_line_error() {
        String vsock = passSocket("""
            socket.socket(socket.AF_VSOCK)
            s.bind((socket.VMADDR_CID_ANY, socket.VMADDR_PORT_ANY))
            s.listen()
            """, "").expectErrorLine();
        assertTrue(vsock.contains("neither a TCP nor a Unix"), vsock);
        String notListening = passSocket("socket.socket()", "").expectErrorLine();
        assertTrue(notListening.contains("not a listening socket"), notListening);
    }

    /// Passes the socket `s` to a server as systemd does, and exits with the server's status.
    private Peer.Result passSocket(String making, String using) {
        return Peer.run(
                "/usr/bin/python3",
                "-c",
                "import os, signal, socket, sys\ns = "
                        + making
                        + """

                        child = os.fork()
                        if child == 0:
                            os.dup2(s.fileno(), 3)
                            os.set_inheritable(3, True)
                            os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS="1")
                            os.execv(sys.argv[1], sys.argv[1:])
                        """
                        + using
                        + "sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))",
                SERVER,
                "nbd",
                "-f",
                "raw",
                disk.toString());
    }

    @Test
    void inherited_sockets_cannot_be_combined_with_other_listeners() {
        for (List<String> extra : List.of(List.of("--fork"), List.of("-p", "0"))) {
            ProcessBuilder builder = new ProcessBuilder(
                    "/bin/bash",
                    "-c",
                    "LISTEN_FDS=1 LISTEN_PID=$$ exec \"$@\" 3</dev/null",
                    "bash",
                    SERVER,
                    "nbd",
                    "-f",
                    "raw",
                    disk.toString());
            builder.environment().put("LOCKSTEP_NO_BUILD", "1");
            builder.command().addAll(extra);
            String output = Peer.run(builder, Duration.ofMinutes(1)).expectErrorLine();
            assertTrue(output.contains("socket activation"), output);
        }
    }

    private static String read(Path file) {
        try {
            return Files.readString(file);
        } catch (IOException e) {
            return e.toString();
        }
    }
}
