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

/// Standard input, output and error as descriptors.
public final class StandardStreams {
    private static final int STANDARD_INPUT = 0;
    private static final int STANDARD_OUTPUT = 1;
    private static final int STANDARD_ERROR = 2;
    private static final int O_RDWR = 2;

    /// What one read of a full pipe returns.
    private static final int PUMP_BYTES = 64 << 10;

    private StandardStreams() {}

    /// Gives to `/dev/null` what is closed of them: otherwise the next disk that is opened gets
    /// that descriptor, and with it what the program says. To be called before anything is opened.
    /// The launcher has seen to it, also for what the JVM itself opens.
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

    /// Serves the client that has started this process, on standard input and output. One socket
    /// for both is served as any other; two pipes are pumped to and from a socket of our own.
    /// Returns when the client has gone.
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
            // The other direction ends too, and says so where it matters.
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
