package dev.lockstep.unix;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import org.junit.jupiter.api.Test;

class SocketOwnerTest {
    private static final InetAddress LOOPBACK = InetAddress.getLoopbackAddress();

    @Test
    void only_an_open_connection_proves_its_user() throws IOException {
        try (ServerSocket listener = new ServerSocket(0, 1, LOOPBACK)) {
            var server = new InetSocketAddress(LOOPBACK, listener.getLocalPort());
            InetSocketAddress client;
            try (Socket socket = new Socket(LOOPBACK, server.getPort())) {
                client = new InetSocketAddress(LOOPBACK, socket.getLocalPort());
                assertTrue(SocketOwner.isOwnUserOrRoot(client, server));
                assertEquals(SocketOwner.query(client, server), SocketOwner.search(client, server));
            }
            assertFalse(SocketOwner.isOwnUserOrRoot(client, server), "a closed socket");
            assertFalse(SocketOwner.isOwnUserOrRoot(server, new InetSocketAddress(LOOPBACK, 1)), "a listener");
        }
    }
}
