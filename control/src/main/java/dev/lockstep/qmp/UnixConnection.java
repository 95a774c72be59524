package dev.lockstep.qmp;

import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;

/// A connected socket that can receive descriptors (`SCM_RIGHTS`). One thread may read while
/// another writes; both block a platform thread.
public final class UnixConnection implements ByteChannel {
    private static final int NONE = -1;

    private final UnixSocket socket;
    private final AtomicInteger received = new AtomicInteger(NONE);

    /// @param descriptor a socket, which this object then owns
    public UnixConnection(int descriptor) {
        this(new UnixSocket(new Descriptor(descriptor)));
    }

    UnixConnection(UnixSocket socket) {
        this.socket = socket;
    }

    /// Connects to a Unix socket.
    public static UnixConnection connect(Path path) throws IOException {
        try {
            return new UnixConnection(UnixSocket.connect(path));
        } catch (IOException e) {
            throw Files.exists(path) ? new IOException("no accessible server listens there", e) : e;
        }
    }

    /// Returns the last descriptor received, or -1. The caller then owns it.
    int takeDescriptor() {
        return received.getAndSet(NONE);
    }

    boolean hasEnded() {
        return socket.hasEnded();
    }

    /// Keeps the first descriptor of a message; no command takes more than one.
    @Override
    public int read(ByteBuffer target) throws IOException {
        if (!target.hasRemaining()) {
            return 0;
        }
        List<Integer> descriptors = new ArrayList<>();
        int count = socket.read(target, descriptors::add);
        if (count > 0 && !descriptors.isEmpty()) {
            close(received.getAndSet(descriptors.removeFirst()));
        }
        descriptors.forEach(UnixConnection::close);
        return count;
    }

    private static void close(int descriptor) {
        if (descriptor != NONE) {
            new Descriptor(descriptor).close();
        }
    }

    @Override
    public int write(ByteBuffer source) throws IOException {
        return socket.write(source);
    }

    @Override
    public boolean isOpen() {
        return socket.isOpen();
    }

    /// Closes the socket and interrupts blocked calls.
    @Override
    public void close() {
        socket.close();
        close(takeDescriptor());
    }
}
