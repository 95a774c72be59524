package dev.lockstep.qmp;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.WritableByteChannel;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The bounded output queue of one connection, and the loop that writes it. A peer that does not
/// read costs at most [#QUEUED_BYTES_MAX] plus one message.
final class MessageWriter {
    /// Several thousand messages, which is more than a healthy reader falls behind.
    static final int QUEUED_BYTES_MAX = 1 << 20;

    /// How long a connection stays open after a failed write, so that its reader can deliver what the peer sent before
    /// it closed. The reader ends the connection earlier, unless the peer has closed only its input.
    static final Duration LAST_READ_TIMEOUT = Duration.ofSeconds(5);

    /// The maximum size of one write, which combines small messages.
    private static final int BATCH_BYTES = 64 << 10;

    private final WritableByteChannel channel;

    /// Guards `queue`, `later`, `queuedBytes`, `replying`, `writing` and `closed`. `filled` signals
    /// work for the loop, and `changed` signals free space or an empty queue.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition filled = lock.newCondition();
    private final Condition changed = lock.newCondition();
    private final ArrayDeque<byte[]> queue = new ArrayDeque<>();

    /// Events from other threads that arrived during a command. As in QEMU they follow its reply,
    /// so a client receives the reply that starts a job before that job's events.
    private final ArrayDeque<byte[]> later = new ArrayDeque<>();

    private long queuedBytes;

    /// The thread that is running a command and will queue its reply.
    private @Nullable Thread replying;

    private boolean writing;
    private boolean closed;

    MessageWriter(WritableByteChannel channel) {
        this.channel = channel;
    }

    /// Queues an event without waiting. A closed queue discards it.
    ///
    /// @return false if the queue is full
    boolean offer(byte[] message) {
        lock.lock();
        try {
            if (closed) {
                return true;
            }
            if (!hasRoom()) {
                return false;
            }
            if (replying == null || replying.equals(Thread.currentThread())) {
                queueLater();
                append(message);
                filled.signal();
                return true;
            }
            queuedBytes += message.length;
            return later.add(message);
        } finally {
            lock.unlock();
        }
    }

    /// The caller holds the lock.
    private void queueLater() {
        if (!later.isEmpty()) {
            queue.addAll(later);
            later.clear();
            filled.signal();
        }
    }

    /// Queues a command or a reply, waiting for space.
    ///
    /// @return false on time-out, or if the queue is closed
    boolean offer(byte[] message, Duration timeout) throws InterruptedException {
        lock.lock();
        try {
            boolean queued = append(message, timeout);
            filled.signal();
            return queued;
        } finally {
            lock.unlock();
        }
    }

    /// Queues a message, waiting for space, and writes a short one on this thread if no write is in
    /// progress. That is faster than waking the loop. Blocks if the peer does not read.
    boolean send(byte[] message, Duration timeout) throws IOException, InterruptedException {
        lock.lock();
        try {
            if (!append(message, timeout)) {
                return false;
            }
            if (message.length > BATCH_BYTES) {
                filled.signal();
                return true;
            }
        } finally {
            lock.unlock();
        }
        writeQueued();
        return true;
    }

    /// Sets whether this thread is about to queue a reply. [#awaitEmpty] also waits for that reply.
    void await(boolean reply) {
        lock.lock();
        try {
            replying = reply ? Thread.currentThread() : null;
            queueLater();
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Writes what is queued until [#close] or until the channel fails.
    void drainLoop() throws IOException, InterruptedException {
        while (awaitFilled()) {
            writeQueued();
        }
    }

    /// Waits for a message that no thread is writing yet.
    ///
    /// @return false if the queue is closed
    private boolean awaitFilled() throws InterruptedException {
        lock.lock();
        try {
            while ((queue.isEmpty() || writing) && !closed) {
                filled.await();
            }
            return !closed;
        } finally {
            lock.unlock();
        }
    }

    /// Writes until the queue is empty, unless another thread is writing.
    private void writeQueued() throws IOException {
        for (ByteBuffer batch = nextBatch(); batch != null; batch = nextBatch()) {
            while (batch.hasRemaining()) {
                channel.write(batch);
            }
            lock.lock();
            try {
                writing = false;
                changed.signalAll();
            } finally {
                lock.unlock();
            }
        }
    }

    /// Waits until all queued messages have been written to the socket, or until the time-out.
    void awaitEmpty(Duration timeout) throws InterruptedException {
        long deadline = System.nanoTime() + timeout.toNanos();
        lock.lock();
        try {
            long nanos = timeout.toNanos();
            while ((replying != null || !queue.isEmpty() || writing) && !closed && nanos > 0) {
                boolean _ = changed.await(nanos, TimeUnit.NANOSECONDS);
                nanos = deadline - System.nanoTime();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Drops what is queued and ends the loop.
    void close() {
        lock.lock();
        try {
            closed = true;
            queue.clear();
            later.clear();
            queuedBytes = 0;
            filled.signalAll();
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    boolean isClosed() {
        lock.lock();
        try {
            return closed;
        } finally {
            lock.unlock();
        }
    }

    private boolean hasRoom() {
        return !closed && queuedBytes < QUEUED_BYTES_MAX;
    }

    /// The caller holds the lock.
    private boolean append(byte[] message, Duration timeout) throws InterruptedException {
        long nanos = timeout.toNanos();
        while (!hasRoom() && !closed && nanos > 0) {
            nanos = changed.awaitNanos(nanos);
        }
        if (hasRoom()) {
            append(message);
            return true;
        }
        return false;
    }

    private void append(byte[] message) {
        queue.add(message);
        queuedBytes += message.length;
    }

    /// Takes the next bytes to write. Returns null if there are none or another thread is writing.
    private @Nullable ByteBuffer nextBatch() {
        lock.lock();
        try {
            if (queue.isEmpty() || writing || closed) {
                return null;
            }
            byte[] first = queue.remove();
            queuedBytes -= first.length;
            writing = true;
            if (queue.isEmpty() || first.length >= BATCH_BYTES) {
                return ByteBuffer.wrap(first);
            }
            return gather(first);
        } finally {
            lock.unlock();
        }
    }

    private ByteBuffer gather(byte[] first) {
        ByteBuffer batch = ByteBuffer.allocate((int) Math.min(BATCH_BYTES, first.length + queuedBytes))
                .put(first);
        for (byte[] next = queue.peek(); next != null && next.length <= batch.remaining(); next = queue.peek()) {
            queue.remove();
            queuedBytes -= next.length;
            batch.put(next);
        }
        return batch.flip();
    }
}
