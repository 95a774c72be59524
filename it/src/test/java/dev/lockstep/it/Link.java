package dev.lockstep.it;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Arrays;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/// A TCP relay on loopback that stands for the network between two hosts. [#cut] stalls all traffic
/// silently, like an unplugged cable; [#sever] closes every connection.
///
/// It relays on platform threads. Virtual threads are not preempted, so two busy ones of any test in
/// this JVM would stall the heartbeats of every pair on a two-core machine.
public final class Link implements AutoCloseable {
    /// Sees the data of one connection, on the thread of its direction.
    @FunctionalInterface
    public interface Tap {
        /// Returns the bytes to relay in place of `data`.
        byte[] relay(boolean toTarget, byte[] data);
    }

    private final ServerSocket listener;
    private final Supplier<Tap> taps;
    private final int targetPort;
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();

    /// Guards: cut. Condition: `joined` wakes the relay threads when the link is restored.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition joined = lock.newCondition();
    private boolean cut;

    public Link(int targetPort) {
        this(targetPort, () -> (_, data) -> data);
    }

    /// @param taps supplies a tap for each connection
    public Link(int targetPort, Supplier<Tap> taps) {
        this.targetPort = targetPort;
        this.taps = taps;
        try {
            listener = new ServerSocket(0, 64, InetAddress.getLoopbackAddress());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        Thread.ofPlatform().daemon().start(this::accept);
    }

    public int port() {
        return listener.getLocalPort();
    }

    /// Stalls all further traffic. Bytes that were already relayed are delivered.
    public void cut() {
        setCut(true);
    }

    /// Restores the link, and delivers the stalled traffic.
    public void join() {
        setCut(false);
    }

    /// Closes every connection.
    public void sever() {
        sockets.forEach(Link::closeQuietly);
    }

    @Override
    public void close() {
        try {
            listener.close();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        sever();
        join();
    }

    private void setCut(boolean value) {
        lock.lock();
        try {
            cut = value;
            joined.signalAll();
        } finally {
            lock.unlock();
        }
    }

    private void awaitRestored() {
        lock.lock();
        try {
            while (cut && !listener.isClosed()) {
                joined.awaitUninterruptibly();
            }
        } finally {
            lock.unlock();
        }
    }

    private void accept() {
        while (!listener.isClosed()) {
            try {
                Socket near = listener.accept();
                sockets.add(near);
                Thread.ofPlatform().daemon().start(() -> connect(near));
            } catch (IOException e) {
                return;
            }
        }
    }

    private void connect(Socket near) {
        awaitRestored();
        try {
            Socket far = new Socket(InetAddress.getLoopbackAddress(), targetPort);
            sockets.add(far);
            near.setTcpNoDelay(true);
            far.setTcpNoDelay(true);
            Tap tap = taps.get();
            Thread.ofPlatform().daemon().start(() -> forward(near, far, data -> tap.relay(true, data)));
            forward(far, near, data -> tap.relay(false, data));
        } catch (IOException e) {
            closeQuietly(near);
        }
    }

    private void forward(Socket from, Socket to, UnaryOperator<byte[]> tap) {
        byte[] buffer = new byte[1 << 16];
        try (InputStream input = from.getInputStream();
                OutputStream output = to.getOutputStream()) {
            for (int count = input.read(buffer); count >= 0; count = input.read(buffer)) {
                awaitRestored();
                output.write(tap.apply(Arrays.copyOf(buffer, count)));
            }
        } catch (IOException e) {
            // One end has closed; closing both below notifies the other.
        } finally {
            closeQuietly(from);
            closeQuietly(to);
            sockets.remove(from);
            sockets.remove(to);
        }
    }

    private static void closeQuietly(Socket socket) {
        try {
            socket.close();
        } catch (IOException e) {
            // The socket is no longer needed.
        }
    }
}
