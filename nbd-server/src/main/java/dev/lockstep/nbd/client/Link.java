package dev.lockstep.nbd.client;

import dev.lockstep.nbd.KeepAlive;
import dev.lockstep.nbd.tls.TlsChannel;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.GatheringByteChannel;
import java.nio.channels.SocketChannel;
import javax.net.ssl.SSLEngine;

/// A bidirectional connection, plain or encrypted.
///
/// It is blocking: a read returns at least one byte or end of file, and a write transfers at least one byte. One
/// thread may read while another writes. Closing it from any thread ends both.
interface Link extends ByteChannel, GatheringByteChannel {
    /// Whether the connection is encrypted.
    boolean isEncrypted();

    @Override
    default long write(ByteBuffer[] sources) throws IOException {
        return write(sources, 0, sources.length);
    }

    /// Whether [#readWithin] may be called.
    boolean hasTimeouts();

    /// Reads with a short timeout.
    ///
    /// @return the number of bytes; 0 if none arrived
    int readWithin(long nanos, ByteBuffer target) throws IOException;

    /// Returns the underlying socket.
    SocketChannel socket();

    /// Returns whether the peer's host has stopped acknowledging data.
    default boolean isHostGone() {
        return KeepAlive.isGone(socket());
    }

    /// Sends close_notify if the connection is encrypted.
    default void sendCloseNotify() {}

    /// A link over a connected socket, without TLS.
    static Link of(SocketChannel socket) {
        return new Plain(socket);
    }

    /// Performs a TLS handshake and returns the encrypted link, which takes ownership of `below`.
    static Link encrypted(Link below, SSLEngine engine) throws IOException {
        return new Encrypted(TlsChannel.handshake(below, engine), below);
    }

    /// A link with TLS.
    record Encrypted(TlsChannel tls, Link below) implements Link {
        @Override
        public boolean isEncrypted() {
            return true;
        }

        @Override
        public SocketChannel socket() {
            return below.socket();
        }

        @Override
        public int read(ByteBuffer target) throws IOException {
            return tls.read(target);
        }

        @Override
        public boolean hasTimeouts() {
            return below.hasTimeouts();
        }

        @Override
        public int readWithin(long nanos, ByteBuffer target) throws IOException {
            return tls.readOnce(target, received -> below.readWithin(nanos, received));
        }

        @Override
        public int write(ByteBuffer source) throws IOException {
            return tls.write(source);
        }

        @Override
        public long write(ByteBuffer[] sources, int offset, int length) throws IOException {
            return tls.write(sources, offset, length);
        }

        @Override
        public boolean isOpen() {
            return tls.isOpen();
        }

        @Override
        public void sendCloseNotify() {
            tls.sayClosed();
        }

        @Override
        public void close() throws IOException {
            tls.close();
        }
    }

    /// A link without TLS.
    record Plain(SocketChannel socket) implements Link {
        /// The most that [#readWithin] reads: a few replies to writes.
        private static final int TIMED_READ_BYTES = 256;

        @Override
        public boolean isEncrypted() {
            return false;
        }

        @Override
        public int read(ByteBuffer target) throws IOException {
            return socket.read(target);
        }

        /// Only the stream of a TCP socket supports a timeout, which is in milliseconds.
        @Override
        public boolean hasTimeouts() {
            try {
                return socket.getRemoteAddress() instanceof InetSocketAddress;
            } catch (IOException _) {
                return false;
            }
        }

        @Override
        public int readWithin(long nanos, ByteBuffer target) throws IOException {
            Socket timed = socket.socket();
            timed.setSoTimeout(Math.clamp(nanos / 1_000_000, 1, Integer.MAX_VALUE));
            byte[] bytes = new byte[Math.min(target.remaining(), TIMED_READ_BYTES)];
            try {
                int count = timed.getInputStream().read(bytes);
                target.put(bytes, 0, Math.max(count, 0));
                return count;
            } catch (SocketTimeoutException _) {
                return 0;
            }
        }

        @Override
        public int write(ByteBuffer source) throws IOException {
            return socket.write(source);
        }

        @Override
        public long write(ByteBuffer[] sources, int offset, int length) throws IOException {
            return socket.write(sources, offset, length);
        }

        @Override
        public boolean isOpen() {
            return socket.isOpen();
        }

        @Override
        public void close() throws IOException {
            socket.close();
        }
    }
}
