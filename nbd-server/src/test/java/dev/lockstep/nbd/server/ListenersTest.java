package dev.lockstep.nbd.server;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.ListeningSockets;
import java.io.IOException;
import java.net.InetAddress;
import java.net.NetworkInterface;
import java.net.Socket;
import java.net.SocketException;
import java.nio.channels.SocketChannel;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// The addresses on which a server listens, and those from which it admits clients.
@NeedsRoot
class ListenersTest {
    private static final String CASES = """
            0.0.0.0, BOTH, true,  false
            ::,      BOTH, true,  true
            ::,      IPV6, false, true
            ::1,     BOTH, false, true
            *,       BOTH, true,  true
            *,       IPV4, true,  false
            """;

    @BeforeAll
    static void requireIpv6() throws IOException {
        assertNotNull(NetworkInterface.getByInetAddress(InetAddress.ofLiteral("::1")), "needs IPv6 on loopback");
    }

    /// Returns whether a client receives a byte.
    private static boolean isServed(String host, Address server) throws IOException {
        try (Socket socket = new Socket(host, ((Address.Tcp) server).port())) {
            return socket.getInputStream().read() >= 0;
        } catch (SocketException _) {
            return false;
        }
    }

    @ParameterizedTest
    @CsvSource(textBlock = CASES)
    void the_nbd_server_uses_only_the_given_versions(String host, IpFamilies families, boolean ipv4, boolean ipv6)
            throws IOException {
        try (NbdServer server = NbdServer.start(Exports.of())) {
            Address bound = server.listen(new Address.Tcp(host, 0), families, true);
            assertEquals(ipv4, isServed("127.0.0.1", bound));
            assertEquals(ipv6, isServed("::1", bound));
        }
    }

    @ParameterizedTest
    @CsvSource(textBlock = CASES)
    void blocking_sockets_use_only_the_given_versions(String host, IpFamilies families, boolean ipv4, boolean ipv6)
            throws IOException {
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor();
                ListeningSockets sockets = ListeningSockets.open(new Address.Tcp(host, 0), families)) {
            var _ = threads.submit(() -> {
                while (true) {
                    try (SocketChannel client =
                            sockets.accept(sockets.channels().getFirst())) {
                        client.socket().getOutputStream().write(1);
                    }
                }
            });
            assertEquals(ipv4, isServed("127.0.0.1", sockets.address()));
            assertEquals(ipv6, isServed("::1", sockets.address()));
        }
    }

    @Test
    void a_client_of_another_network_is_rejected_and_does_not_count_towards_the_limit() throws IOException {
        ServerOptions options = ServerOptions.DEFAULT
                .withAllowedClients(ClientNetworks.of("127.0.0.0/8"))
                .withMaxConnections(1);
        try (NbdServer server = NbdServer.start(Exports.of(), options)) {
            Address bound = server.listen(new Address.Tcp("::", 0));
            assertFalse(isServed("::1", bound));
            assertFalse(isServed("::1", bound));
            assertTrue(isServed("127.0.0.1", bound));
        }
    }
}
