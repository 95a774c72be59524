package dev.lockstep.nbd.client;

import dev.lockstep.block.WriteRecord;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import java.io.IOException;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// The sending side of a connection, as a combining writer. Any thread may send. A thread that finds no active
/// writer becomes the writer, and writes the requests of all threads until the queue is empty.
final class Outgoing implements WriteRecord.Step {
    /// 32 requests of 4 KiB with their headers leave in one system call.
    private static final int STAGING_BYTES = 256 << 10;

    /// The size until more has to be staged, so that an idle connection costs little.
    private static final int FIRST_BYTES = 8 << 10;

    /// Up to this size, copying a payload next to its header is cheaper than a gathering write. A longer payload in
    /// direct memory is written without a copy.
    private static final int COPY_BYTES_MAX = 16 << 10;

    /// After this many batches the caller hands the writing over to a new thread.
    private static final int BATCHES_MAX = 16;

    private final NbdConnection connection;
    private final Link channel;
    private final InFlight inFlight;
    private final boolean extended;
    private final ConcurrentLinkedQueue<ClientRequest> queue = new ConcurrentLinkedQueue<>();

    /// The number of requests that are queued and not yet counted as taken. The thread that raises it from 0 is the
    /// writer until it has lowered it to 0 or below. It can go below 0 because a request is queued before it is
    /// counted. Only the writer accesses the following fields.
    private final AtomicInteger backlog = new AtomicInteger();

    private ByteBuffer staging = ByteBuffer.allocateDirect(FIRST_BYTES);

    /// How much the socket was last found to take without blocking.
    private int socketBytes;

    Outgoing(NbdConnection connection, Link channel, InFlight inFlight, HeaderStyle headers) {
        this.inFlight = inFlight;
        this.connection = connection;
        this.channel = channel;
        this.extended = headers == HeaderStyle.EXTENDED;
    }

    /// Queues a request, and writes the queue if there is no active writer. `alone` indicates that no other request
    /// is likely to follow soon.
    @SuppressWarnings("ThreadPriorityCheck") // The yield is worth a batch; nothing relies on it.
    void send(ClientRequest request, boolean alone) {
        queue.add(request);
        if (backlog.getAndIncrement() != 0) {
            return;
        }
        if (!alone && Thread.currentThread().isVirtual()) {
            // The callers woken by one batch of replies are about to run on this carrier. After they have run, a
            // batch can be written instead of a single request.
            Thread.yield();
        }
        boolean interrupted = Thread.interrupted(); // An interrupted write would close the socket.
        drain();
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /// Queues a request. If there is no active writer, the record becomes the writer.
    void sendWith(WriteRecord record, ClientRequest request) {
        queue.add(request);
        if (backlog.getAndIncrement() == 0) {
            record.addSend(this);
        }
    }

    /// Writes one batch if the socket can take all requests in flight, even if the server reads none of them.
    @Override
    public boolean runNow() {
        try {
            if (inFlight.sentBytes() > socketBytes) {
                socketBytes = channel.socket().getOption(StandardSocketOptions.SO_SNDBUF);
            }
            boolean _ = Thread.interrupted(); // An interrupted write would close the socket.
            if (inFlight.sentBytes() > socketBytes || writeBatch()) {
                runElsewhere();
            }
        } catch (IOException e) {
            connection.lose(e);
        }
        return true;
    }

    @Override
    public void runElsewhere() {
        Thread.startVirtualThread(this::drain);
    }

    private void drain() {
        try {
            for (int batch = 1; writeBatch(); batch++) {
                if (batch == BATCHES_MAX) {
                    runElsewhere();
                    return;
                }
            }
        } catch (IOException e) {
            connection.lose(e);
        }
    }

    /// Writes what is queued.
    ///
    /// @return whether more was queued meanwhile
    private boolean writeBatch() throws IOException {
        int taken = 0;
        for (ClientRequest request = queue.poll(); request != null; request = queue.poll()) {
            taken++;
            append(request);
        }
        writeStaging(null);
        return backlog.addAndGet(-taken) > 0;
    }

    private void append(ClientRequest request) throws IOException {
        if (!request.holdForWriter()) {
            return;
        }
        try {
            if (request.command != ClientRequest.NOTHING) {
                appendHeader(request);
            }
            if (request.sendsPayload()) {
                appendPayload(request.payload);
            }
        } finally {
            request.release(ClientRequest.HELD_BY_WRITER);
        }
        if (!request.expectsReply()) {
            writeStaging(null);
            request.succeed();
        }
    }

    private void appendHeader(ClientRequest request) throws IOException {
        if (staging.remaining() < NbdProtocol.EXTENDED_REQUEST_BYTES) {
            makeRoom();
        }
        staging.putInt(extended ? NbdProtocol.EXTENDED_REQUEST_MAGIC : NbdProtocol.REQUEST_MAGIC)
                .putShort((short) request.flags)
                .putShort((short) request.command)
                .putLong(request.cookie)
                .putLong(request.offset);
        if (extended) {
            staging.putLong(request.lengthOnTheWire());
        } else {
            staging.putInt((int) request.lengthOnTheWire());
        }
    }

    private void appendPayload(@Nullable ByteBuffer payload) throws IOException {
        if (payload == null) {
            return;
        }
        if (payload.isDirect() && payload.remaining() > COPY_BYTES_MAX) {
            writeStaging(payload);
            return;
        }
        while (payload.hasRemaining()) {
            if (!staging.hasRemaining()) {
                makeRoom();
            }
            int count = Math.min(staging.remaining(), payload.remaining());
            staging.put(staging.position(), payload, payload.position(), count);
            staging.position(staging.position() + count);
            payload.position(payload.position() + count);
        }
    }

    private void makeRoom() throws IOException {
        if (staging.capacity() < STAGING_BYTES) {
            staging = ByteBuffer.allocateDirect(STAGING_BYTES).put(staging.flip());
        } else {
            writeStaging(null);
        }
    }

    /// Writes what was staged and then `payload`, in as few system calls as the socket allows.
    private void writeStaging(@Nullable ByteBuffer payload) throws IOException {
        staging.flip();
        if (payload == null) {
            while (staging.hasRemaining()) {
                channel.write(staging);
            }
        } else {
            ByteBuffer[] both = {staging, payload};
            while (payload.hasRemaining()) {
                channel.write(both);
            }
        }
        staging.clear();
    }
}
