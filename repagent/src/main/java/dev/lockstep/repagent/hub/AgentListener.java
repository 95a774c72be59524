package dev.lockstep.repagent.hub;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.nbd.KeepAlive;
import dev.lockstep.nbd.SocketFile;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsChannel;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.RefusedException;
import java.io.IOException;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.time.Duration;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Accepts the connections of agents, and serves each on its own virtual thread.
final class AgentListener implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger(AgentListener.class);

    /// The time-out for the TLS handshake and `HELLO`.
    private static final Duration TIMEOUT = Duration.ofSeconds(10);

    private static final int IGNORED_BYTES = 64 << 10;

    /// Limits memory: each connection can hold one message being read, one queued and one being applied.
    private static final long CONNECTIONS_MAX =
            Math.max(2, Runtime.getRuntime().maxMemory() / (2L * Protocol.DATA_BYTES_MAX));

    private final Hub hub;
    private final Address address;
    private final ServerSocketChannel listener;
    private final @Nullable SocketFile file;
    private final @Nullable ServerTls tls;
    private final Set<SocketChannel> connected = ConcurrentHashMap.newKeySet();

    /// The last error logged for each agent. A rejected agent keeps retrying, and the error is logged only once.
    private final Map<String, String> lastErrors = Collections.synchronizedMap(new LinkedHashMap<>() {
        @Override
        protected boolean removeEldestEntry(Map.Entry<String, String> eldest) {
            return size() > CONNECTIONS_MAX;
        }
    });

    AgentListener(Hub hub, HubOptions options) throws IOException {
        this.hub = hub;
        this.address = options.agents();
        this.tls = options.tls().server(address);
        this.listener = listen(address);
        this.file = SocketFile.of(address);
        Thread.ofVirtual().name("accept agents").start(this::accept);
    }

    private static ServerSocketChannel listen(Address address) throws IOException {
        SocketFile.makeWay(address);
        ServerSocketChannel listener = address.openServerSocket();
        try {
            if (address instanceof Address.Tcp) {
                listener.setOption(StandardSocketOptions.SO_REUSEADDR, true);
            }
            return listener.bind(address.socketAddress());
        } catch (IOException e) {
            listener.close();
            throw new IOException("cannot listen for agents on %s: %s".formatted(address, e.getMessage()), e);
        }
    }

    /// Returns the listening address, with the actual port.
    Address address() {
        return address instanceof Address.Tcp(String host, var _)
                ? new Address.Tcp(host, listener.socket().getLocalPort())
                : address;
    }

    private void accept() {
        while (listener.isOpen()) {
            try {
                SocketChannel socket = listener.accept();
                if (connected.size() >= CONNECTIONS_MAX) {
                    LOG.warn(
                            "rejected an agent: {} are connected, which is the limit for this heap size",
                            CONNECTIONS_MAX);
                    socket.close();
                    continue;
                }
                connected.add(socket);
                Thread.ofVirtual().name("agent").start(() -> serve(socket));
            } catch (IOException e) {
                if (listener.isOpen()) {
                    // Probably out of file descriptors, so an immediate retry would only spin.
                    LOG.warn("cannot accept an agent: {}", e.getMessage());
                    LockSupport.parkNanos(100_000_000);
                }
            }
        }
    }

    private void serve(SocketChannel socket) {
        String peer = "an agent";
        try (socket) {
            if (socket.getRemoteAddress() instanceof java.net.InetSocketAddress) {
                socket.setOption(StandardSocketOptions.TCP_NODELAY, true);
                KeepAlive.enable(socket);
            }
            MessageChannel channel = new MessageChannel(tls == null ? socket : TlsChannel.of(socket, tls, TIMEOUT));
            String failure;
            int code = Message.Refused.OTHER;
            try {
                Message.Hello hello = hello(socket, channel);
                peer = "the agent of " + hello.machine();
                failure = hub.machine(hello.machine()).agents().serve(hello, channel);
                lastErrors.remove(peer);
            } catch (IOException e) {
                code = RefusedException.codeOf(e);
                failure = Objects.requireNonNullElse(e.getMessage(), "the connection was closed");
                if (listener.isOpen() && !failure.equals(lastErrors.put(peer, failure))) {
                    LOG.warn("{}: {}", peer, failure);
                }
            }
            if (failure != null) {
                refuse(socket, channel, new Message.Refused(failure, code));
            }
        } catch (IOException e) {
            LOG.debug("cannot send the reason to {}: {}", peer, e.getMessage());
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            connected.remove(socket);
        }
    }

    /// Sends the reason and drains the socket. Closing it while the agent is still sending would discard the
    /// reason.
    private static void refuse(SocketChannel socket, MessageChannel channel, Message.Refused refusal)
            throws IOException {
        channel.write(refusal);
        channel.flush();
        socket.shutdownOutput();
        ByteBuffer ignored = ByteBuffer.allocate(IGNORED_BYTES);
        try (Deadline _ = Deadline.closing(TIMEOUT, socket)) {
            while (socket.read(ignored.clear()) >= 0) {
                // Wait for the agent to close the connection.
            }
        }
    }

    private static Message.Hello hello(SocketChannel socket, MessageChannel channel) throws IOException {
        try (Deadline _ = Deadline.closing(TIMEOUT, socket)) {
            if (!(channel.read() instanceof Message.Hello hello)) {
                throw new IOException("protocol error: the first message must be HELLO");
            }
            if (hello.version() != Protocol.VERSION) {
                throw new IOException("the hub uses protocol version %d, but the agent uses version %d"
                        .formatted(Protocol.VERSION, hello.version()));
            }
            return hello;
        }
    }

    @Override
    public void close() throws IOException {
        listener.close();
        if (file != null) {
            file.remove();
        }
        for (SocketChannel socket : connected) {
            socket.close();
        }
    }
}
