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

/// Where agents connect.
final class AgentDoor implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger(AgentDoor.class);

    /// How long an agent may take to say who it is.
    private static final Duration PATIENCE = Duration.ofSeconds(10);

    private static final int IGNORED_BYTES = 64 << 10;

    /// Each may hold a message that is read, one that waits and one that is applied.
    private static final long CONNECTIONS_MAX =
            Math.max(2, Runtime.getRuntime().maxMemory() / (2L * Protocol.DATA_BYTES_MAX));

    private final Hub hub;
    private final Address address;
    private final ServerSocketChannel listener;
    private final @Nullable SocketFile file;
    private final @Nullable ServerTls tls;
    private final Set<SocketChannel> connected = ConcurrentHashMap.newKeySet();

    /// What was last said of whom: an agent that is refused comes again and again.
    private final Map<String, String> told = Collections.synchronizedMap(new LinkedHashMap<>() {
        @Override
        protected boolean removeEldestEntry(Map.Entry<String, String> eldest) {
            return size() > CONNECTIONS_MAX;
        }
    });

    AgentDoor(Hub hub, HubOptions options) throws IOException {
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

    /// Where it listens, with the port that was taken.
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
                            "an agent is turned away: {} are connected, and there is no memory for more",
                            CONNECTIONS_MAX);
                    socket.close();
                    continue;
                }
                connected.add(socket);
                Thread.ofVirtual().name("agent").start(() -> talk(socket));
            } catch (IOException e) {
                if (listener.isOpen()) {
                    // Out of file descriptors, most likely: trying again at once would only spin.
                    LOG.warn("accepting an agent: {}", e.getMessage());
                    LockSupport.parkNanos(100_000_000);
                }
            }
        }
    }

    private void talk(SocketChannel socket) {
        String who = "an agent";
        try (socket) {
            if (socket.getRemoteAddress() instanceof java.net.InetSocketAddress) {
                socket.setOption(StandardSocketOptions.TCP_NODELAY, true);
                KeepAlive.enable(socket);
            }
            MessageChannel channel = new MessageChannel(tls == null ? socket : TlsChannel.of(socket, tls, PATIENCE));
            String failure;
            try {
                Message.Hello hello = hello(socket, channel);
                who = "the agent of " + hello.machine();
                failure = hub.machine(hello.machine()).follow(hello, channel);
                told.remove(who);
            } catch (IOException e) {
                failure = Objects.requireNonNullElse(e.getMessage(), "the connection was closed");
                if (listener.isOpen() && !failure.equals(told.put(who, failure))) {
                    LOG.warn("{}: {}", who, failure);
                }
            }
            if (failure != null) {
                refuse(socket, channel, failure);
            }
        } catch (IOException e) {
            LOG.debug("{} cannot be told: {}", who, e.getMessage());
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            connected.remove(socket);
        }
    }

    /// Hanging up on an agent that is still sending would take the reason away from it.
    private static void refuse(SocketChannel socket, MessageChannel channel, String reason) throws IOException {
        channel.write(new Message.Refused(reason));
        channel.flush();
        socket.shutdownOutput();
        ByteBuffer ignored = ByteBuffer.allocate(IGNORED_BYTES);
        try (Deadline _ = Deadline.closing(PATIENCE, socket)) {
            while (socket.read(ignored.clear()) >= 0) {
                // Until it has hung up.
            }
        }
    }

    private static Message.Hello hello(SocketChannel socket, MessageChannel channel) throws IOException {
        try (Deadline _ = Deadline.closing(PATIENCE, socket)) {
            if (!(channel.read() instanceof Message.Hello hello)) {
                throw new IOException("an agent says HELLO first");
            }
            if (hello.version() != Protocol.VERSION) {
                throw new IOException("the hub speaks version %d of the protocol, and the agent %d"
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
