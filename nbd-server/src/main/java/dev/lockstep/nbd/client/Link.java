package dev.lockstep.nbd.client;

import dev.lockstep.nbd.KeepAlive;
import dev.lockstep.nbd.tls.TlsChannel;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.Channels;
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

    /// Returns the underlying socket.
    SocketChannel socket();

    /// Whether bytes have arrived that have not been read. Only the reader calls this.
    default boolean hasInput() throws IOException {
        return Channels.newInputStream(socket()).available() > 0;
    }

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
        public boolean hasInput() throws IOException {
            return tls.hasInput() || below.hasInput();
        }

        @Override
        public int read(ByteBuffer target) throws IOException {
            return tls.read(target);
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
        @Override
        public boolean isEncrypted() {
            return false;
        }

        @Override
        public int read(ByteBuffer target) throws IOException {
            return socket.read(target);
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
