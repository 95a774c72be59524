package dev.lockstep.repagent.hub;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.KeepAlive;
import dev.lockstep.nbd.ListeningSockets;
import dev.lockstep.nbd.SocketFile;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsChannel;
import dev.lockstep.nbd.tls.TlsFailure;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.RefusedException;
import dev.lockstep.unix.SocketOwner;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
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
    private final boolean isPrivate;
    private final ListeningSockets listener;
    private final @Nullable SocketFile file;
    private final @Nullable ServerTls tls;
    private final Set<SocketChannel> connected = ConcurrentHashMap.newKeySet();

    /// The failures of agents that have introduced themselves. A rejected agent keeps retrying.
    private final FailureLog failures = new FailureLog(LOG);

    private final FailureLog admission = FailureLog.ofAdmission();

    /// @param isPrivate whether to admit only this process's user and root
    AgentListener(Hub hub, HubOptions options, boolean isPrivate) throws IOException {
        this.hub = hub;
        this.isPrivate = isPrivate;
        Address address = options.agents();
        this.tls = options.tls().server(address);
        this.listener = listen(address);
        this.file = SocketFile.of(address);
        for (ServerSocketChannel channel : listener.channels()) {
            Thread.ofVirtual()
                    .name("accept agents")
                    .start(() -> ListeningSockets.acceptAll(
                            channel, address, admission, () -> admit(listener.accept(channel))));
        }
    }

    private static ListeningSockets listen(Address address) throws IOException {
        SocketFile.makeWay(address);
        try {
            return ListeningSockets.open(address, IpFamilies.BOTH);
        } catch (IOException e) {
            throw new IOException("cannot listen for agents on %s: %s".formatted(address, e.getMessage()), e);
        }
    }

    /// Returns the listening address, with the actual port.
    Address address() {
        return listener.address();
    }

    private void admit(SocketChannel socket) throws IOException {
        if (connected.size() >= CONNECTIONS_MAX) {
            admission.warn(
                    "limit",
                    "rejected an agent: %d are connected, which is the limit for this heap size; give the hub more memory"
                            .formatted(CONNECTIONS_MAX));
            socket.close();
            return;
        }
        connected.add(socket);
        Thread.ofVirtual().name("agent").start(() -> serve(socket));
    }

    /// @param machine null until the agent has sent a valid name
    private void log(@Nullable String machine, IOException cause, String failure) {
        if (machine != null) {
            failures.warn(
                    List.of(machine, FailureLog.kindOf(cause)), "the agent of %s: %s".formatted(machine, failure));
        } else if (TlsFailure.isRejection(cause)) {
            TlsFailure.report(cause, (kind, why) -> admission.warn(kind, "an agent: " + why));
        } else {
            admission.warn(cause.getClass(), "an agent: " + failure);
        }
    }

    private void serve(SocketChannel socket) {
        String machine = null;
        try (socket) {
            if (socket.getRemoteAddress() instanceof InetSocketAddress) {
                socket.setOption(StandardSocketOptions.TCP_NODELAY, true);
                KeepAlive.enable(socket);
            }
            MessageChannel channel = new MessageChannel(tls == null ? socket : TlsChannel.of(socket, tls, TIMEOUT));
            String failure;
            int code = Message.Refused.OTHER;
            try {
                checkUser(socket);
                Message.Hello hello = hello(socket, channel);
                machine = Protocol.NAME.matcher(hello.machine()).matches() ? hello.machine() : null;
                failure = hub.machine(hello.machine()).agents().serve(hello, channel);
            } catch (IOException e) {
                code = RefusedException.codeOf(e);
                failure = Objects.requireNonNullElse(e.getMessage(), "the connection was closed");
                if (listener.isOpen()) {
                    log(machine, e, failure);
                }
            }
            if (failure != null) {
                refuse(socket, channel, new Message.Refused(failure, code));
            }
        } catch (IOException e) {
            LOG.debug("cannot send the reason to an agent: {}", e.getMessage());
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            connected.remove(socket);
        }
    }

    private void checkUser(SocketChannel socket) throws IOException {
        if (isPrivate
                && socket.getRemoteAddress() instanceof InetSocketAddress client
                && !SocketOwner.isOwnUserOrRoot(client, (InetSocketAddress) socket.getLocalAddress())) {
            throw new IOException(("a hub without an address admits only its own user and root. To admit every user"
                            + " of its host, start the hub with --listen %s, or use TLS")
                    .formatted(address()));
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
