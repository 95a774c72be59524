package dev.lockstep.cluster.guest.libvirt;

import static java.nio.charset.StandardCharsets.US_ASCII;

import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Expected;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.ListeningSockets;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsChannel;
import dev.lockstep.nbd.tls.TlsFailure;
import dev.lockstep.runtime.Task;
import java.io.Closeable;
import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.StandardSocketOptions;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.IntBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.Channel;
import java.nio.channels.Channels;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Carries libvirt's migrations between hosts over TLS with the cluster's key, so that hosts need no SSH
/// access.
///
///     libvirt ── Unix socket ──> source service ── TLS ──> destination service ──> helper ──> libvirt
///
/// The source sends the guest's UUID first. The destination connects it to libvirt only if it expects that
/// guest.
final class MigrationTunnel implements Closeable {
    /// The distance of the port for migrations from a host's `listen` port.
    private static final int PORT_OFFSET = 2;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.guest");
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(10);
    private static final String NO_TLS = "migration needs a cluster with TLS";
    private static final int UUID_LENGTH = 36;
    private static final int BUFFER_BYTES = 256 << 10;
    private static final int MAX_CONNECTIONS = 64;

    // The header of libvirt's RPC messages
    private static final int HEADER_BYTES = 28;
    private static final int TYPE_OFFSET = 16;
    private static final int TYPE_REPLY = 1;

    /// The length, program, version, procedure and type of the call with which libvirt ends a connection.
    private static final IntBuffer CLOSE_CALL = IntBuffer.wrap(new int[] {HEADER_BYTES, 0x20008086, 1, 2, 0});

    private final ListeningSockets listener;
    private final FailureLog failures = new FailureLog(LOG);
    private final Semaphore connections = new Semaphore(MAX_CONNECTIONS);

    /// Accepts migrations for a host.
    MigrationTunnel(GuestHelper helper, Expected expected) throws IOException {
        Address address = address(helper.self());
        ServerTls server = helper.tls().server(address);
        if (server == null) {
            throw new IOException(NO_TLS);
        }
        try {
            listener = ListeningSockets.open(address, IpFamilies.BOTH);
        } catch (IOException e) {
            throw new IOException("cannot listen for migrations on %s: %s".formatted(address, e.getMessage()), e);
        }
        for (ServerSocketChannel channel : listener.channels()) {
            Task<?> _ = Task.run(
                    "guest-tunnel",
                    () -> ListeningSockets.acceptAll(
                            channel,
                            address,
                            failures,
                            () -> admit(listener.accept(channel), server, helper, expected)));
        }
    }

    private void admit(SocketChannel socket, ServerTls tls, GuestHelper helper, Expected expected) throws IOException {
        if (connections.tryAcquire()) {
            Task<?> _ = Task.run("guest-receive", () -> receive(socket, tls, helper, expected));
        } else {
            reject("limit", "%d are open; migrate fewer guests at a time".formatted(MAX_CONNECTIONS));
            socket.close();
        }
    }

    private void reject(Object kind, String reason) {
        failures.warn(kind, "rejected a connection for a migration: " + reason);
    }

    private void receive(SocketChannel socket, ServerTls tls, GuestHelper helper, Expected expected) {
        try (socket;
                TlsChannel source = TlsChannel.of(socket, tls, CONNECT_TIMEOUT)) {
            socket.setOption(StandardSocketOptions.SO_KEEPALIVE, true);
            socket.setOption(StandardSocketOptions.TCP_NODELAY, true);
            String uuid = new String(Channels.newInputStream(source).readNBytes(UUID_LENGTH), US_ASCII);
            if (!expected.test(uuid)) {
                throw new IOException("no such guest is migrating to this host");
            }
            relay(source, helper.connect("receive\n"), false);
        } catch (IOException | InterruptedException e) {
            if (TlsFailure.isRejection(e)) {
                TlsFailure.report(e, this::reject);
            } else {
                reject(FailureLog.kindOf(e), String.valueOf(e.getMessage()));
            }
        } finally {
            connections.release();
        }
    }

    /// Migrates a guest to the tunnel of another host, where it stays paused.
    ///
    /// @param runDirectory a directory that libvirt can see, for a socket
    static void send(GuestHelper helper, String uuid, HostRecord host, Path runDirectory) throws IOException {
        Address destination = address(host);
        ClientTls client = helper.tls().client(destination);
        if (client == null) {
            throw new IOException(NO_TLS);
        }
        // The directory has mode 0700, because the socket gives control of the destination's libvirt.
        Path directory = Files.createTempDirectory(runDirectory, "migration");
        Path path = directory.resolve("s");
        try (SocketChannel socket = Dialer.DEFAULT.connect(destination, CONNECT_TIMEOUT);
                TlsChannel remote = TlsChannel.of(socket, client.newEngine(destination));
                ServerSocketChannel local = ServerSocketChannel.open(StandardProtocolFamily.UNIX)) {
            local.bind(UnixDomainSocketAddress.of(path));
            // The handshake runs on that thread too, so the helper's time-out covers it.
            Task<?> _ = Task.run("guest-send", () -> {
                try (SocketChannel libvirt = local.accept()) {
                    int _ = remote.write(US_ASCII.encode(uuid));
                    relay(libvirt, remote, true);
                } catch (IOException e) {
                    LOG.warn("domain {}: cannot open the tunnel to {}: {}", uuid, destination, e.toString());
                }
            });
            String _ = helper.call("migrate " + uuid, path + "\n");
        } finally {
            Files.deleteIfExists(path);
            Files.delete(directory);
        }
    }

    private static Address address(HostRecord host) throws IOException {
        if (Address.parse(host.listen()) instanceof Address.Tcp(String address, int port)) {
            return new Address.Tcp(address, port + PORT_OFFSET);
        }
        throw new IOException("the host %s has no TCP address for migrations".formatted(host.name()));
    }

    /// Copies in both directions until one of them ends, and closes both channels.
    ///
    /// @param answersClose whether the source's [#CLOSE_CALL] is answered here. The destination's
    ///     `virt-ssh-helper` often exits without that reply, and libvirt then reports "End of file" instead of
    ///     the cause of a failed migration
    private static void relay(ByteChannel source, ByteChannel destination, boolean answersClose) {
        Task<?> _ = Task.run("guest-relay", () -> copy(destination, source, false));
        copy(source, destination, answersClose);
    }

    private static void copy(ByteChannel from, ByteChannel to, boolean answersClose) {
        ByteBuffer buffer = ByteBuffer.allocate(BUFFER_BYTES);
        try (Channel _ = from;
                Channel _ = to) {
            while (from.read(buffer.clear()) >= 0) {
                buffer.flip();
                ByteChannel receiver = to;
                if (answersClose && isCloseCall(buffer)) {
                    buffer.putInt(TYPE_OFFSET, TYPE_REPLY);
                    receiver = from;
                }
                while (buffer.hasRemaining()) {
                    receiver.write(buffer);
                }
            }
        } catch (IOException e) {
            LOG.debug("a migration's connection has ended: {}", e.toString());
        }
    }

    private static boolean isCloseCall(ByteBuffer data) {
        return data.limit() == HEADER_BYTES
                && data.asIntBuffer().limit(CLOSE_CALL.limit()).equals(CLOSE_CALL);
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }
}
