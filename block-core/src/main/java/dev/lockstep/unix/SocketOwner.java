package dev.lockstep.unix;

import dev.lockstep.block.posix.Libc;
import java.io.File;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.net.Inet4Address;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Finds the user behind a TCP client on this host, for servers that were given no address. Thread-safe.
///
/// The kernel's `sock_diag` finds the client's socket in a hash table and does not wait, so an event loop may call it.
/// The tables in `/proc/net` are searched only where a kernel or a sandbox lacks it.
public final class SocketOwner {
    private static final int AF_INET = 2;
    private static final int AF_INET6 = 10;
    private static final int AF_NETLINK = 16;
    private static final int SOCK_DGRAM = 2;
    private static final int MSG_DONTWAIT = 0x40;
    private static final int NETLINK_SOCK_DIAG = 4;
    private static final short SOCK_DIAG_BY_FAMILY = 20;
    private static final short NLM_F_REQUEST = 1;
    private static final byte IPPROTO_TCP = 6;
    private static final byte TCP_LISTEN = 10;
    private static final int ADDRESS_BYTES = 16;

    /// The size of `struct nlmsghdr` and `struct inet_diag_req_v2`.
    private static final int REQUEST_BYTES = 16 + 56;

    /// The size of `struct nlmsghdr` and `struct inet_diag_msg`.
    private static final int REPLY_BYTES = 16 + 72;

    // The offsets of the reply's fields.
    private static final int TYPE = 4;
    private static final int STATE = 17;
    private static final int USER = 80;
    private static final int INODE = 84;

    private static final Syscall SOCKET = Syscall.ofInt("socket");
    private static final Syscall SEND = Syscall.ofLong("send");
    private static final Syscall RECEIVE = Syscall.ofLong("recv");

    private static final int OWN_USER = Libc.call("geteuid");

    /// Whether `sock_diag` has ever found a socket. A kernel without it returns the same error as for a missing one.
    private static volatile boolean hasSockDiag;

    /// @param inode 0 if the socket has been closed; `user` may then be 0 too, whoever owned it
    record Entry(int user, long inode) {}

    private SocketOwner() {}

    /// Returns whether a connection comes from a socket that this process's user or root has open on this host.
    public static boolean isOwnUserOrRoot(InetSocketAddress client, InetSocketAddress server) {
        Entry found = find(client, server);
        return found != null && found.inode != 0 && (found.user == OWN_USER || found.user == 0);
    }

    /// Returns the inode of a connection's socket at the client, or 0 unless that is open on this host.
    public static long clientInode(InetSocketAddress client, InetSocketAddress server) {
        Entry found = find(client, server);
        return found == null ? 0 : found.inode;
    }

    /// Returns the sockets that a process has open, each as `socket:[INODE]`. There are none if it has ended, or
    /// belongs
    /// to another user. It may block.
    public static List<String> socketsOf(ProcessHandle process) {
        return Stream.ofNullable(new File("/proc/%d/fd".formatted(process.pid())).listFiles())
                .flatMap(Stream::of)
                .map(SocketOwner::targetOf)
                .filter(target -> target.startsWith("socket:"))
                .toList();
    }

    private static String targetOf(File descriptor) {
        try {
            return Files.readSymbolicLink(descriptor.toPath()).toString();
        } catch (IOException _) {
            // The descriptor has been closed.
            return "";
        }
    }

    private static @Nullable Entry find(InetSocketAddress client, InetSocketAddress server) {
        Entry found = query(client, server);
        // Another host must not be able to make the server search.
        boolean isLocal =
                client.getAddress().isLoopbackAddress() || client.getAddress().equals(server.getAddress());
        return isLocal && !hasSockDiag && query(server, client) == null ? search(client, server) : found;
    }

    /// Looks up a connected socket with `sock_diag`.
    static @Nullable Entry query(InetSocketAddress local, InetSocketAddress remote) {
        long opened = SOCKET.call(AF_NETLINK, SOCK_DGRAM | Descriptor.O_CLOEXEC, NETLINK_SOCK_DIAG);
        if (opened < 0) {
            return null;
        }
        try (Descriptor socket = new Descriptor((int) opened);
                Arena arena = Arena.ofConfined()) {
            MemorySegment memory = arena.allocate(REPLY_BYTES, Long.BYTES);
            ByteBuffer message = memory.asByteBuffer().order(ByteOrder.nativeOrder());
            putRequest(message, local, remote);
            // The kernel queues its reply before the call returns.
            long _ = SEND.call(socket.number(), memory.address(), REQUEST_BYTES, 0, 0, 0);
            long length = RECEIVE.call(socket.number(), memory.address(), REPLY_BYTES, MSG_DONTWAIT, 0, 0);
            if (length < REPLY_BYTES || message.getShort(TYPE) != SOCK_DIAG_BY_FAMILY) {
                return null;
            }
            hasSockDiag = true;
            // For a client on another host, the kernel returns any listener that has the client's port.
            return message.get(STATE) == TCP_LISTEN
                    ? null
                    : new Entry(message.getInt(USER), Integer.toUnsignedLong(message.getInt(INODE)));
        }
    }

    private static void putRequest(ByteBuffer message, InetSocketAddress local, InetSocketAddress remote) {
        message.putInt(REQUEST_BYTES).putShort(SOCK_DIAG_BY_FAMILY).putShort(NLM_F_REQUEST);
        // The sequence number and the sender.
        message.putLong(0);
        message.put((byte) (local.getAddress() instanceof Inet4Address ? AF_INET : AF_INET6));
        // No extensions, and all states.
        message.put(IPPROTO_TCP).putShort((short) 0).putInt(-1);
        message.order(ByteOrder.BIG_ENDIAN).putShort((short) local.getPort()).putShort((short) remote.getPort());
        for (InetSocketAddress end : List.of(local, remote)) {
            message.put(message.position(), end.getAddress().getAddress());
            message.position(message.position() + ADDRESS_BYTES);
        }
        // No interface, and no cookie.
        message.order(ByteOrder.nativeOrder()).putInt(0).putLong(-1);
    }

    /// Looks up a connected socket in `/proc/net`.
    static @Nullable Entry search(InetSocketAddress local, InetSocketAddress remote) {
        for (String table : List.of("/proc/net/tcp", "/proc/net/tcp6")) {
            try {
                List<String> lines = Files.readAllLines(Path.of(table));
                for (String line : lines.subList(1, lines.size())) {
                    String[] columns = line.strip().split(" +", -1);
                    if (parse(columns[1]).equals(local) && parse(columns[2]).equals(remote)) {
                        return new Entry(Integer.parseUnsignedInt(columns[7]), Long.parseLong(columns[9]));
                    }
                }
            } catch (IOException _) {
                // The kernel lacks this IP version.
            }
        }
        return null;
    }

    /// Parses `ADDRESS:PORT` in hexadecimal. The address consists of 32-bit words in the host's byte order.
    private static InetSocketAddress parse(String text) throws IOException {
        int colon = text.indexOf(':');
        ByteBuffer address = ByteBuffer.allocate(colon / 2).order(ByteOrder.nativeOrder());
        for (int at = 0; at < colon; at += 8) {
            address.putInt(HexFormat.fromHexDigits(text, at, at + 8));
        }
        return new InetSocketAddress(
                InetAddress.getByAddress(address.array()), HexFormat.fromHexDigits(text, colon + 1, text.length()));
    }
}
