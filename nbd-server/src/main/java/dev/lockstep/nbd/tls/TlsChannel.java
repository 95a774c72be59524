package dev.lockstep.nbd.tls;

import java.io.EOFException;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.GatheringByteChannel;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLEngineResult;
import javax.net.ssl.SSLException;
import org.jspecify.annotations.Nullable;

/// A blocking channel that encrypts a socket with TLS. One thread may read while another writes.
/// Closing it from any thread unblocks both.
///
/// NBD and QMP do not need an authenticated end of stream, because each has its own way to end a
/// session. The end of the socket therefore counts as the end of the stream. Closing sends nothing, so
/// it never waits for a peer that does not read. For an orderly shutdown, call [#sayClosed] first.
public final class TlsChannel implements ByteChannel, GatheringByteChannel {
    /// 15 records, which is about what one system call transfers on a busy stream. The buffers hold one record
    /// until they need more, so that an idle connection costs little.
    private static final int BUFFER_BYTES = 256 << 10;

    private static final ByteBuffer[] NOTHING = {};

    private final ByteChannel socket;
    private final SSLEngine engine;
    private final TlsAuthorization authorization;

    /// The smallest buffer size that fits any record.
    private final int recordBytes;

    /// Received bytes that are not yet decrypted, between position and limit. Used only by the reader.
    private ByteBuffer received;

    /// Decrypted bytes that did not fit the caller's buffer, between position and limit. Used only by
    /// the reader.
    private final ByteBuffer decrypted;

    /// Guards: `sending`, and writes to the socket.
    private final ReentrantLock writing = new ReentrantLock();

    /// A heap buffer, because the JDK encrypts fastest into an array.
    private ByteBuffer sending;

    /// Guards: begun, failure. Held during the handshake.
    private final ReentrantLock beginning = new ReentrantLock();

    private volatile boolean begun;

    /// Why the handshake has failed. The reader and the writer both receive it.
    private @Nullable IOException failure;

    /// Released when the handshake has ended or has been abandoned.
    private final CountDownLatch settled = new CountDownLatch(1);

    private TlsChannel(ByteChannel socket, SSLEngine engine, TlsAuthorization authorization) {
        this.socket = socket;
        this.engine = engine;
        this.authorization = authorization;
        this.recordBytes = engine.getSession().getPacketBufferSize();
        this.received = ByteBuffer.allocateDirect(recordBytes).limit(0);
        this.sending = ByteBuffer.allocate(recordBytes);
        this.decrypted = ByteBuffer.allocateDirect(recordBytes).limit(0);
    }

    /// Returns a channel that performs the handshake at the first read or write. That call fails if the
    /// handshake fails.
    public static TlsChannel of(ByteChannel socket, SSLEngine engine) {
        return new TlsChannel(socket, engine, TlsAuthorization.ANYONE);
    }

    /// Returns a server channel that performs the handshake at the first read or write, and closes the
    /// socket if it does not complete in time.
    ///
    /// @throws IOException if the credentials have never been read successfully
    public static TlsChannel of(ByteChannel socket, ServerTls tls, Duration timeout) throws IOException {
        TlsChannel channel = new TlsChannel(socket, tls.credentials().newEngine(null), tls.authorization());
        Thread.startVirtualThread(() -> channel.closeUnlessBegun(timeout));
        return channel;
    }

    /// Performs the handshake on a connected blocking socket. A client engine verifies the server.
    ///
    /// @throws IOException with the reason if the handshake fails
    public static TlsChannel handshake(ByteChannel socket, SSLEngine engine) throws IOException {
        TlsChannel channel = of(socket, engine);
        channel.begin();
        return channel;
    }

    private void begin() throws IOException {
        if (begun) {
            return;
        }
        beginning.lock();
        try {
            if (begun) {
                return;
            }
            if (failure != null) {
                throw failure;
            }
            runHandshake();
            if (!authorization.allows(identity())) {
                throw TlsFailure.unauthorized(identity());
            }
            begun = true;
            settled.countDown();
        } catch (IOException e) {
            failure = e;
            throw e;
        } finally {
            beginning.unlock();
        }
    }

    private void runHandshake() throws IOException {
        try {
            handshake();
        } catch (SSLException e) {
            throw new TlsException("the TLS handshake failed: " + TlsFailure.words(e), e);
        } catch (ClosedChannelException | InterruptedIOException e) {
            // This side has closed the socket, which is how a deadline ends a blocking read.
            throw new TlsException("the TLS handshake did not complete in time; the peer may be overloaded", e);
        } catch (IOException e) {
            throw new TlsException(
                    "the peer disconnected during the TLS handshake; it may be overloaded or stopping, or it may require different credentials",
                    e);
        }
    }

    private void closeUnlessBegun(Duration timeout) {
        try {
            if (!settled.await(timeout.toNanos(), TimeUnit.NANOSECONDS)) {
                socket.close();
            }
        } catch (InterruptedException | IOException _) {
            // The socket is abandoned in either case.
        }
    }

    /// Returns the peer's identity; see [TlsIdentity].
    public String identity() {
        return TlsIdentity.of(engine);
    }

    private void handshake() throws IOException {
        engine.beginHandshake();
        while (true) {
            switch (engine.getHandshakeStatus()) {
                case NEED_WRAP -> sendOwn();
                case NEED_TASK -> runTasks();
                case NEED_UNWRAP, NEED_UNWRAP_AGAIN -> {
                    if (unwrap(decrypted.clear()) == Progress.ENDED) {
                        throw new EOFException();
                    }
                    decrypted.flip();
                }
                case FINISHED, NOT_HANDSHAKING -> {
                    return;
                }
            }
        }
    }

    @Override
    public int read(ByteBuffer target) throws IOException {
        begin();
        int before = target.position();
        if (decrypted.hasRemaining()) {
            int count = Math.min(decrypted.remaining(), target.remaining());
            target.put(target.position(), decrypted, decrypted.position(), count);
            target.position(target.position() + count);
            decrypted.position(decrypted.position() + count);
            return count;
        }
        try {
            while (target.position() == before && target.hasRemaining()) {
                if (!fill(target)) {
                    return -1;
                }
            }
        } catch (SSLException e) {
            throw failed(e);
        }
        return target.position() - before;
    }

    private static IOException failed(SSLException cause) {
        return new TlsException("TLS failed: " + TlsFailure.words(cause), cause);
    }

    /// Whether bytes have been taken from the socket that have not been read. Only the reader calls this.
    public boolean hasInput() {
        return decrypted.hasRemaining() || received.hasRemaining();
    }

    /// Whether the next record can be processed without waiting.
    private boolean hasRecord() {
        return received.remaining() >= TlsRecord.bytes(received);
    }

    /// Decrypts received data into `target`, or waits for more.
    ///
    /// @return false at the end of the stream
    private boolean fill(ByteBuffer target) throws IOException {
        if (target.remaining() < recordBytes) {
            decrypted.clear();
            Progress progress = unwrap(decrypted);
            decrypted.flip();
            int count = Math.min(decrypted.remaining(), target.remaining());
            target.put(target.position(), decrypted, 0, count);
            target.position(target.position() + count);
            decrypted.position(count);
            return progress != Progress.ENDED;
        }
        Progress progress;
        do {
            progress = unwrap(target);
        } while (progress == Progress.DONE && target.remaining() >= recordBytes && hasRecord());
        return progress != Progress.ENDED;
    }

    private enum Progress {
        /// A record was consumed.
        DONE,
        /// The stream has ended.
        ENDED
    }

    /// Waits for one record and processes it.
    private Progress unwrap(ByteBuffer target) throws IOException {
        while (true) {
            SSLEngineResult result = engine.unwrap(received, target);
            switch (result.getStatus()) {
                case CLOSED -> {
                    return Progress.ENDED;
                }
                case BUFFER_UNDERFLOW -> {
                    if (!receive()) {
                        return Progress.ENDED;
                    }
                    continue;
                }
                case BUFFER_OVERFLOW -> throw new SSLException("a record is longer than allowed");
                case OK -> {}
            }
            switch (result.getHandshakeStatus()) {
                case NEED_TASK -> runTasks();
                case NEED_WRAP -> sendOwn();
                case NEED_UNWRAP, NEED_UNWRAP_AGAIN, FINISHED, NOT_HANDSHAKING -> {}
            }
            return Progress.DONE;
        }
    }

    private boolean receive() throws IOException {
        if (received.limit() == received.capacity() && received.capacity() < BUFFER_BYTES) {
            received = ByteBuffer.allocateDirect(BUFFER_BYTES).put(received);
        } else {
            received.compact();
        }
        try {
            return socket.read(received) >= 0;
        } finally {
            received.flip();
        }
    }

    private void runTasks() {
        for (Runnable task = engine.getDelegatedTask(); task != null; task = engine.getDelegatedTask()) {
            task.run();
        }
    }

    @Override
    public int write(ByteBuffer source) throws IOException {
        return (int) write(new ByteBuffer[] {source}, 0, 1);
    }

    @Override
    public long write(ByteBuffer[] sources) throws IOException {
        return write(sources, 0, sources.length);
    }

    /// Writes all remaining bytes.
    @Override
    public long write(ByteBuffer[] sources, int offset, int length) throws IOException {
        begin();
        long bytes = 0;
        for (int i = offset; i < offset + length; i++) {
            bytes += sources[i].remaining();
        }
        writing.lock();
        try {
            for (long left = bytes; left > 0; ) {
                left -= wrap(sources, offset, length);
            }
            flush();
        } finally {
            writing.unlock();
        }
        sendOwn();
        return bytes;
    }

    /// Sends the engine's own pending records. If another thread is writing, that thread sends them
    /// afterwards, because the reader must not wait for a writer.
    private void sendOwn() throws IOException {
        while (engine.getHandshakeStatus() == SSLEngineResult.HandshakeStatus.NEED_WRAP && writing.tryLock()) {
            try {
                wrap(NOTHING, 0, 0);
                flush();
            } finally {
                writing.unlock();
            }
        }
    }

    /// Encrypts the next record.
    ///
    /// @return the number of bytes consumed from `sources`
    private int wrap(ByteBuffer[] sources, int offset, int length) throws IOException {
        if (sending.remaining() < recordBytes && sending.capacity() < BUFFER_BYTES) {
            sending = ByteBuffer.allocate(BUFFER_BYTES).put(sending.flip());
        } else if (sending.remaining() < recordBytes) {
            flush();
        }
        SSLEngineResult result = engine.wrap(sources, offset, length, sending);
        switch (result.getStatus()) {
            case CLOSED -> {
                flush();
                throw new EOFException("the peer has closed the TLS session");
            }
            case BUFFER_OVERFLOW, BUFFER_UNDERFLOW ->
                throw new SSLException("a record of %d bytes".formatted(sending.remaining()));
            case OK -> {}
        }
        if (result.getHandshakeStatus() == SSLEngineResult.HandshakeStatus.NEED_TASK) {
            runTasks();
        }
        return result.bytesConsumed();
    }

    private void flush() throws IOException {
        sending.flip();
        while (sending.hasRemaining()) {
            socket.write(sending);
        }
        sending.clear();
    }

    /// Sends `close_notify` unless another thread is writing. Errors are ignored. May block if the peer
    /// does not read.
    public void sayClosed() {
        if (!begun || !writing.tryLock()) {
            return;
        }
        try {
            engine.closeOutbound();
            while (!engine.isOutboundDone() && engine.wrap(NOTHING, sending).bytesProduced() > 0) {
                flush();
            }
        } catch (IOException _) {
            // The peer has disconnected, so it needs no close notification.
        } finally {
            writing.unlock();
        }
    }

    @Override
    public boolean isOpen() {
        return socket.isOpen();
    }

    @Override
    public void close() throws IOException {
        settled.countDown();
        socket.close();
    }
}
