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

/// Messages on their way to one peer, and the loop that writes them, unless whoever queues a reply
/// does so itself. What is queued is bounded: a peer that does not read costs its sender at most
/// [#QUEUED_BYTES_MAX] and one message.
final class MessageWriter {
    /// Some thousand events or replies: more than any pause of a healthy reader accounts for.
    static final int QUEUED_BYTES_MAX = 1 << 20;

    /// What one write takes along: many small messages, without copying a large queue.
    private static final int BATCH_BYTES = 64 << 10;

    private final WritableByteChannel channel;

    /// Guards: queue, later, queuedBytes, replying, writing, closed. Conditions: `filled` when the
    /// loop has something to do, `changed` when there is more room or nothing left.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition filled = lock.newCondition();
    private final Condition changed = lock.newCondition();
    private final ArrayDeque<byte[]> queue = new ArrayDeque<>();

    /// Events that others caused during a command. They follow its reply, as they do in QEMU: a
    /// client that has begun a job hears of that first, and of the job's end then.
    private final ArrayDeque<byte[]> later = new ArrayDeque<>();

    private long queuedBytes;

    /// Who runs a command, and will queue the reply.
    private @Nullable Thread replying;

    private boolean writing;
    private boolean closed;

    MessageWriter(WritableByteChannel channel) {
        this.channel = channel;
    }

    /// Queues an event if there is room.
    ///
    /// @return false if there is not, or the outbox is closed
    boolean offer(byte[] message) {
        lock.lock();
        try {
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

    /// The lock is held.
    private void queueLater() {
        if (!later.isEmpty()) {
            queue.addAll(later);
            later.clear();
            filled.signal();
        }
    }

    /// Queues a command or a reply, waiting for room.
    ///
    /// @return false if there was none within the time, or the outbox is closed
    boolean offer(byte[] message, Duration patience) throws InterruptedException {
        lock.lock();
        try {
            boolean queued = append(message, patience);
            filled.signal();
            return queued;
        } finally {
            lock.unlock();
        }
    }

    /// The same, and writes a short one unless somebody writes: to wake another thread for it would
    /// take longer than all else. This waits for a peer that does not read.
    boolean send(byte[] message, Duration patience) throws IOException, InterruptedException {
        lock.lock();
        try {
            if (!append(message, patience)) {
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

    /// Says whether this thread is about to queue a reply, for which [#awaitEmpty] waits too.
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

    /// Waits for something that nobody writes yet.
    ///
    /// @return false if the outbox is closed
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

    /// Writes until nothing is left, unless somebody else does.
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

    /// Waits until everything queued was handed to the kernel, at most for a time.
    void awaitEmpty(Duration patience) throws InterruptedException {
        long deadline = System.nanoTime() + patience.toNanos();
        lock.lock();
        try {
            long nanos = patience.toNanos();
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

    private boolean hasRoom() {
        return !closed && queuedBytes < QUEUED_BYTES_MAX;
    }

    /// The lock is held.
    private boolean append(byte[] message, Duration patience) throws InterruptedException {
        long nanos = patience.toNanos();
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

    /// What is to be written next, by whoever asks; null if that is nothing, or somebody writes.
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
        ByteBuffer batch = ByteBuffer.allocate(BATCH_BYTES).put(first);
        for (byte[] next = queue.peek(); next != null && next.length <= batch.remaining(); next = queue.peek()) {
            queue.remove();
            queuedBytes -= next.length;
            batch.put(next);
        }
        return batch.flip();
    }
}
