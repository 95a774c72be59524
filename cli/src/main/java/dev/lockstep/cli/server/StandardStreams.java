package dev.lockstep.cli.server;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.server.InheritedSockets;
import dev.lockstep.nbd.server.NbdServer;
import java.io.FileDescriptor;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.channels.ReadableByteChannel;
import java.nio.channels.SocketChannel;
import java.nio.channels.WritableByteChannel;

/// Operations on the standard file descriptors.
public final class StandardStreams {
    private static final int STANDARD_INPUT = 0;
    private static final int STANDARD_OUTPUT = 1;
    private static final int STANDARD_ERROR = 2;
    private static final int O_RDWR = 2;

    /// The capacity of a pipe.
    private static final int PUMP_BYTES = 64 << 10;

    private StandardStreams() {}

    /// Opens `/dev/null` on any standard descriptor that is closed. Otherwise the next disk that is
    /// opened would get that descriptor, and messages would be written to it. Call this before
    /// opening anything. Does nothing under the launcher, which has already done it.
    public static void occupy() {
        if (System.getProperty("lockstep.launcher") != null) {
            return;
        }
        try (Arena arena = Arena.ofConfined()) {
            long path = Libc.text(arena, "/dev/null");
            int opened = STANDARD_INPUT;
            while (opened >= STANDARD_INPUT && opened <= STANDARD_ERROR) {
                opened = Libc.call("open", path, O_RDWR);
            }
            int _ = Libc.call("close", opened);
        }
    }

    /// Returns whether [#serve] would serve a TCP socket.
    public static boolean isTcp() throws IOException {
        return InheritedSockets.isSameSocket(STANDARD_INPUT, STANDARD_OUTPUT)
                && !InheritedSockets.isUnix(STANDARD_INPUT);
    }

    /// Serves one NBD client on standard input and output, and returns when it disconnects. A
    /// socket is served directly; pipes are relayed through a private Unix socket.
    public static void serve(NbdServer server) throws IOException, InterruptedException {
        if (InheritedSockets.isSameSocket(STANDARD_INPUT, STANDARD_OUTPUT)) {
            server.serve(STANDARD_INPUT);
            return;
        }
        try (PrivateSocket between = PrivateSocket.create()) {
            pump(server, new Address.Unix(between.path()));
        }
    }

    private static void pump(NbdServer server, Address address) throws IOException {
        try (SocketChannel socket = address.openSocket();
                FileChannel in = new FileInputStream(FileDescriptor.in).getChannel();
                FileChannel out = new FileOutputStream(FileDescriptor.out).getChannel()) {
            Address _ = server.listen(address);
            socket.connect(address.socketAddress());
            Thread input = Thread.ofPlatform().daemon().name("standard input").start(() -> pumpInput(in, socket));
            pump(socket, out);
            input.interrupt();
        }
    }

    private static void pumpInput(FileChannel in, SocketChannel socket) {
        try {
            pump(in, socket);
            socket.shutdownOutput();
        } catch (IOException _) {
            // The other direction fails too, and reports the error.
        }
    }

    private static void pump(ReadableByteChannel from, WritableByteChannel to) throws IOException {
        ByteBuffer buffer = ByteBuffer.allocateDirect(PUMP_BYTES);
        while (from.read(buffer.clear()) >= 0) {
            buffer.flip();
            while (buffer.hasRemaining()) {
                to.write(buffer);
            }
        }
    }
}
