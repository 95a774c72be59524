package dev.lockstep.qmp;

import java.io.EOFException;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.ClosedChannelException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Carries many byte streams over one connection, so that a stream needs no TLS handshake. Thread-safe.
///
/// A frame has a stream's number and a length, as big-endian integers of 32 bits, and then that many bytes. The length
/// 0 opens a stream, which only the client does, and -1 closes it. All streams end with the connection. A stream whose
/// data is not read delays the others once [#FRAMES_MAX] of its frames are waiting.
final class Multiplexer {
    private static final int HEADER_BYTES = 2 * Integer.BYTES;
    private static final int OPEN = 0;
    private static final int CLOSE = -1;
    private static final int FRAME_BYTES_MAX = 8 << 10;

    /// With [#STREAMS_MAX], this bounds the memory of a connection.
    private static final int FRAMES_MAX = 16;

    static final int STREAMS_MAX = 4096;

    /// A peer that reads nothing for this long has failed.
    private static final Duration SEND_TIMEOUT = Duration.ofSeconds(30);

    private static final ByteBuffer END = ByteBuffer.allocate(0);
    private static final Logger LOG = LoggerFactory.getLogger(Multiplexer.class);

    private final ByteChannel channel;
    private final MessageWriter outbox;
    private final Map<Integer, Stream> streams = new ConcurrentHashMap<>();
    private final AtomicInteger lastNumber = new AtomicInteger();
    private final AtomicBoolean closed = new AtomicBoolean();
    private final CountDownLatch receiveEnded = new CountDownLatch(1);
    private volatile boolean retired;

    /// Takes ownership of a connection. One thread must then call [#receive].
    Multiplexer(ByteChannel channel) {
        this.channel = channel;
        outbox = new MessageWriter(channel);
        Thread.ofVirtual().name("qmp-streams-write").start(this::write);
    }

    static boolean isStream(ByteChannel channel) {
        return channel instanceof Stream;
    }

    private void write() {
        try {
            try {
                outbox.drainLoop();
            } catch (IOException _) {
                // Closing the channel now would discard the peer's last frames.
                outbox.close();
                boolean _ = receiveEnded.await(MessageWriter.LAST_READ_TIMEOUT.toNanos(), TimeUnit.NANOSECONDS);
                close();
            }
        } catch (InterruptedException _) {
            close();
        }
    }

    /// Opens a stream; null if the connection has ended, is retired or has too many.
    @Nullable
    ByteChannel open() {
        if (streams.size() >= STREAMS_MAX) {
            return null;
        }
        Stream stream = new Stream(lastNumber.incrementAndGet());
        streams.put(stream.number, stream);
        if (retired || outbox.isClosed() || !outbox.offer(frame(stream.number, OPEN))) {
            stream.end();
            return null;
        }
        return stream;
    }

    /// Opens no further stream, and closes the connection after the last one has ended.
    void retire() {
        retired = true;
        if (streams.isEmpty()) {
            close();
        }
    }

    /// Delivers frames until the connection ends, and closes it.
    ///
    /// @param acceptor receives the streams that the peer opens, and must not block; null on a client
    void receive(@Nullable Consumer<ByteChannel> acceptor) {
        try {
            while (true) {
                ByteBuffer header = read(HEADER_BYTES);
                deliver(header.getInt(), header.getInt(), acceptor);
            }
        } catch (IOException | InterruptedException e) {
            LOG.debug("a shared monitor connection has ended: {}", e.toString());
        } finally {
            close();
            receiveEnded.countDown();
        }
    }

    private void deliver(int number, int length, @Nullable Consumer<ByteChannel> acceptor)
            throws IOException, InterruptedException {
        Stream stream = streams.get(number);
        if (length > 0 && length <= FRAME_BYTES_MAX) {
            ByteBuffer data = read(length);
            if (stream != null) {
                stream.room.acquire();
                stream.received.add(data);
            }
        } else if (length == CLOSE) {
            if (stream != null) {
                stream.end();
            }
        } else if (length != OPEN || acceptor == null || stream != null) {
            throw new IOException("an invalid frame of length " + length);
        } else if (streams.size() >= STREAMS_MAX) {
            send(frame(number, CLOSE));
        } else {
            Stream opened = new Stream(number);
            streams.put(number, opened);
            acceptor.accept(opened);
        }
    }

    private ByteBuffer read(int bytes) throws IOException {
        ByteBuffer buffer = ByteBuffer.allocate(bytes);
        while (buffer.hasRemaining()) {
            if (channel.read(buffer) < 0) {
                throw new EOFException();
            }
        }
        return buffer.flip();
    }

    /// Returns a frame with room for its data.
    private static byte[] frame(int number, int length) {
        byte[] frame = new byte[HEADER_BYTES + Math.max(0, length)];
        ByteBuffer.wrap(frame).putInt(number).putInt(length);
        return frame;
    }

    private void send(byte[] frame) throws IOException {
        try {
            if (!outbox.offer(frame, SEND_TIMEOUT)) {
                // After a failed write, the connection stays open for the peer's last frames.
                if (!outbox.isClosed()) {
                    close();
                }
                throw new IOException("the shared connection has ended");
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw new InterruptedIOException();
        }
    }

    private void close() {
        if (closed.getAndSet(true)) {
            return;
        }
        outbox.close();
        try {
            channel.close();
        } catch (IOException e) {
            LOG.debug("closing a shared monitor connection: {}", e.getMessage());
        }
        streams.values().forEach(Stream::end);
    }

    /// One stream. One thread may read while another writes.
    private final class Stream implements ByteChannel {
        final int number;
        final BlockingQueue<ByteBuffer> received = new LinkedBlockingQueue<>();
        final Semaphore room = new Semaphore(FRAMES_MAX);
        private final AtomicBoolean ended = new AtomicBoolean();

        /// The frame that the reader is consuming, or null.
        private @Nullable ByteBuffer current;

        Stream(int number) {
            this.number = number;
        }

        @Override
        public int read(ByteBuffer target) throws IOException {
            ByteBuffer frame = current == null ? take() : current;
            int count = Math.min(frame.remaining(), target.remaining());
            if (!frame.hasRemaining()) {
                current = frame;
                return -1;
            }
            target.put(frame.slice(frame.position(), count));
            current = frame.position(frame.position() + count).hasRemaining() ? frame : null;
            return count;
        }

        private ByteBuffer take() throws InterruptedIOException {
            try {
                ByteBuffer frame = received.take();
                room.release();
                return frame;
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
                throw new InterruptedIOException();
            }
        }

        @Override
        public int write(ByteBuffer source) throws IOException {
            if (ended.get()) {
                throw new ClosedChannelException();
            }
            int count = Math.min(source.remaining(), FRAME_BYTES_MAX);
            if (count > 0) {
                byte[] frame = frame(number, count);
                source.get(frame, HEADER_BYTES, count);
                send(frame);
            }
            return count;
        }

        @Override
        public boolean isOpen() {
            return !ended.get();
        }

        /// Ends the stream at both ends. It does not block.
        @Override
        public void close() {
            // The queue has no room only if the peer has stopped reading.
            if (isOpen() && !outbox.offer(frame(number, CLOSE))) {
                Multiplexer.this.close();
            }
            end();
        }

        /// Ends the stream at this end, after the data that has arrived.
        void end() {
            if (ended.getAndSet(true)) {
                return;
            }
            streams.remove(number);
            received.add(END);
            room.release();
            if (retired) {
                retire();
            }
        }
    }
}
