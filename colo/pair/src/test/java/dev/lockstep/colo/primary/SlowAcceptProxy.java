package dev.lockstep.colo.primary;

import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/// A proxy that simulates an overloaded host by delaying each new connection to the server.
final class SlowAcceptProxy implements AutoCloseable {
    private final Address.Tcp server;
    private final Duration delay;
    private final ServerSocket listener;

    SlowAcceptProxy(Address server, Duration delay) throws IOException {
        this.server = (Address.Tcp) server;
        this.delay = delay;
        this.listener = new ServerSocket(0, 16, InetAddress.getLoopbackAddress());
        Thread.ofVirtual().start(this::accept);
    }

    Address address() {
        return Address.parse("127.0.0.1:" + listener.getLocalPort());
    }

    private void accept() {
        try {
            while (true) {
                Socket client = listener.accept();
                CompletableFuture.delayedExecutor(delay.toNanos(), TimeUnit.NANOSECONDS, Thread::startVirtualThread)
                        .execute(() -> serve(client));
            }
        } catch (IOException _) {
            // The listener was closed.
        }
    }

    private void serve(Socket client) {
        try (client;
                Socket behind = new Socket(server.host(), server.port())) {
            Thread.ofVirtual().start(() -> pass(client, behind));
            pass(behind, client);
        } catch (IOException _) {
            // One end has disconnected.
        }
    }

    private static void pass(Socket from, Socket to) {
        try {
            from.getInputStream().transferTo(to.getOutputStream());
            to.shutdownOutput();
        } catch (IOException _) {
            // One end has disconnected.
        }
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }
}
