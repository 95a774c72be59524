package dev.lockstep.repagent.agent;

import dev.lockstep.block.Budgets;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.Point;
import dev.lockstep.repagent.Message.RemoteIoRes;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.agent.QueuedMessage.Write;
import dev.lockstep.runtime.Time;
import java.nio.ByteBuffer;
import java.time.InstantSource;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// The messages waiting for the hub, in one order for all disks of a machine. A write gets the next sequence number
/// after it reaches the disk and before the guest receives the reply. The replicas are therefore crash-consistent
/// at every boundary between two numbers.
///
/// The queue never blocks a guest: if it is full or there is no hub, writes are marked in [Volume#stale].
final class SendQueue {
    /// The default size limit. A hub that lags by more misses recovery points.
    static final long LIMIT_BYTES = Budgets.AGENT_QUEUE;

    /// The sender wakes when this much is queued, or after a short delay.
    private static final int WAKING_BYTES = 1 << 20;

    private static final long PAUSE_NANOS = TimeUnit.MILLISECONDS.toNanos(5);

    /// The most that the sender takes at once. What it has taken can no longer be dropped.
    private static final int BATCH_BYTES = 4 << 20;

    /// The longest range in one message.
    private static final long LENGTH_MAX = 1L << 39;

    /// The most data in the message of a write. The hub holds several messages in its heap, which may be small.
    private static final int MESSAGE_DATA_BYTES = 2 << 20;

    /// Guards the fields below, and the bitmaps of the volumes as described in [Volume].
    private final ReentrantLock lock = new ReentrantLock();

    /// Wakes the sender.
    private final Condition more = lock.newCondition();

    /// Wakes [#awaitConfirmed].
    private final Condition confirmed = lock.newCondition();

    private final Deque<QueuedMessage> entries = new ArrayDeque<>();
    /// The small writes that follow the last entry.
    private final SmallWrites newest = new SmallWrites();

    private final InstantSource clock;
    final long limitBytes;
    /// The volumes of the current or last session.
    private List<Volume> volumes = List.of();

    private long bytes;
    private long number;
    private long confirmedNumber;

    /// Everything up to this sequence number is either on the hub or marked stale.
    private long settledNumber;

    private final SentPoints points = new SentPoints();

    private boolean urgent;
    private boolean idle;

    /// Whether a session is sending the queue.
    private boolean open;

    SendQueue(InstantSource clock, long limitBytes) {
        this.clock = clock;
        this.limitBytes = limitBytes;
    }

    /// Returns the highest sequence number used.
    long number() {
        return locked(() -> number);
    }

    /// Prepares for a new session. Everything sent after the hub's sequence number `known` becomes stale.
    void resume(List<Volume> present, long known) {
        exclusively(() -> {
            volumes = present;
            number = Math.max(number, known);
            settledNumber = number;
            confirmedNumber = number;
            for (Volume volume : volumes) {
                volume.unconfirmed.confirm(known);
                volume.unconfirmed.moveTo(volume.stale);
                volume.stale.setAll(volume.unreadable);
                volume.unreadable.clear();
            }
        });
    }

    /// Starts to accept messages, after the handshake.
    void open() {
        exclusively(() -> {
            open = true;
            volumes.forEach(volume -> volume.reported = true);
        });
    }

    /// Discards all messages when a session ends. The writes remain in [Volume#unconfirmed].
    void close() {
        exclusively(() -> {
            open = false;
            volumes.forEach(volume -> volume.reported = false);
            takeNewest();
            newest.release();
            entries.forEach(this::drop);
            entries.clear();
            points.endSession();
            wake();
            confirmed.signalAll();
        });
    }

    private void drop(QueuedMessage entry) {
        bytes -= entry.bytes();
        entry.payload().release();
    }

    /// Queues a guest's write. The caller holds the range.
    ///
    /// @param data the data written; empty for zeroes
    void wrote(Volume volume, long offset, long length, ByteBuffer data) {
        // The hub will read a stale range anyway, and only a holder of the range can clear its bits.
        if (volume.stale.allSet(Volume.cluster(offset), Volume.clusterAfter(offset + length))) {
            return;
        }
        if (!volume.reported || volume.snapshot != null) {
            markStale(volume, offset, length);
            return;
        }
        try {
            long step = data.hasRemaining() ? MESSAGE_DATA_BYTES : LENGTH_MAX;
            for (long at = 0; at < length; at += step) {
                long part = Math.min(step, length - at);
                ByteBuffer piece = data.remaining() > step ? data.slice(data.position() + (int) at, (int) part) : data;
                boolean large = piece.remaining() > SmallWrites.BYTES_MAX;
                enqueue(new Write(volume, offset + at, part), piece, large ? Payload.copyOf(piece) : null);
            }
        } catch (OutOfMemoryError _) {
            markStale(volume, offset, length);
        }
    }

    /// Gives a write the next sequence number.
    ///
    /// @param copy a copy of the data, or null for a small write
    private void enqueue(Write write, ByteBuffer data, @Nullable Payload copy) {
        Volume volume = write.volume();
        lock.lock();
        try {
            if (!volume.reported) {
                write.markStale();
                Objects.requireNonNullElse(copy, Payload.NOTHING).release();
                return;
            }
            if (bytes >= limitBytes) {
                dropWrites();
            }
            if (copy == null && !newest.fits(data.remaining())) {
                takeNewest();
                newest.renew();
            }
            number++;
            volume.unconfirmed.add(Volume.cluster(write.offset()), Volume.clusterAfter(write.end()), number);
            if (copy == null) {
                bytes += newest.add(write, write.message(0, number, data));
            } else {
                add(new QueuedMessage(write.message(0, number, copy.data()), List.of(write), copy));
            }
            if (bytes >= WAKING_BYTES) {
                wake();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Marks all queued writes stale and drops them, because the queue is full. Replies to the hub stay. Points
    /// after a dropped write become inexact.
    private void dropWrites() {
        takeNewest();
        List<QueuedMessage> all = List.copyOf(entries);
        entries.clear();
        boolean dropped = false;
        for (QueuedMessage entry : all) {
            if (!entry.writes().isEmpty()) {
                entry.writes().forEach(Write::markStale);
                drop(entry);
                dropped = true;
            } else if (dropped && entry.message() instanceof Point point) {
                points.remove(point);
                entries.add(QueuedMessage.of(point.inexact()));
            } else {
                entries.add(entry);
            }
        }
    }

    /// Marks a range stale, which the caller holds. The lock ensures that every later point is inexact.
    void markStale(Volume volume, long offset, long length) {
        exclusively(() -> volume.markStale(offset, length));
    }

    /// Reports a failed write. The caller holds the range, any byte of which may have changed.
    void failed(Volume volume, long offset, long length, int status) {
        exclusively(() -> {
            volume.markStale(offset, length);
            if (volume.reported) {
                Write lastErrors = new Write(volume, offset, Math.min(length, LENGTH_MAX));
                add(QueuedMessage.of(lastErrors.message(status, ++number, Message.NOTHING)));
            }
        });
    }

    /// Queues a hole of a round as writes of zeroes, which a full queue does not drop. The caller holds the clusters.
    void hole(Volume volume, long from, long to) {
        long end = Math.min(volume.size, to * Protocol.CLUSTER_BYTES);
        exclusively(() -> {
            for (long at = from * Protocol.CLUSTER_BYTES; at < end; at += LENGTH_MAX) {
                send(new Write(volume, at, Math.min(LENGTH_MAX, end - at)).message(0, ++number, Message.NOTHING));
            }
            volume.unconfirmed.add(from, to, number);
            volume.wanted().clear(from, to);
            volume.suspect.clear(from, to);
        });
    }

    /// Queues the reply to a read. The caller holds the range.
    ///
    /// @param payload the data read; empty for zeroes
    void answer(int request, Volume volume, long offset, long length, Payload payload) {
        long from = Volume.clusterAfter(offset);
        long to = Math.max(from, volume.wholeBefore(offset + length));
        lock.lock();
        try {
            if (!open) {
                payload.release();
                return;
            }
            number++;
            volume.unconfirmed.add(Volume.cluster(offset), Volume.clusterAfter(offset + length), number);
            volume.wanted().clear(from, to);
            volume.suspect.clear(from, to);
            add(new QueuedMessage(new RemoteIoRes(request, 0, volume.id, number, payload.data()), List.of(), payload));
            wake();
        } finally {
            lock.unlock();
        }
    }

    /// Queues a reply that has only a status.
    void answer(int request, Volume volume, int status) {
        exclusively(() -> send(new RemoteIoRes(request, status, volume.id, ++number, Message.NOTHING)));
    }

    /// Records the result of a hash comparison. The caller holds the range.
    ///
    /// @return whether the range is in sync: equal, and without unacknowledged writes
    boolean compared(Volume volume, long offset, long length, boolean equal) {
        long from = Volume.cluster(offset);
        long to = volume.wholeBefore(offset + length);
        lock.lock();
        try {
            volume.suspect.clear(from, to);
            boolean settled = equal && volume.unconfirmed.noneSet(from, to);
            if (settled) {
                volume.wanted().clear(from, to);
            }
            return settled;
        } finally {
            lock.unlock();
        }
    }

    /// Queues a message that a full queue does not drop.
    void send(Message message) {
        exclusively(() -> {
            if (open) {
                add(QueuedMessage.of(message));
                wake();
            }
        });
    }

    /// Queues a point for the current time.
    ///
    /// @param quiesced whether the guest is frozen
    void point(String name, boolean quiesced) {
        exclusively(() -> {
            boolean frozen = volumes.stream().anyMatch(volume -> volume.snapshot != null);
            point(Time.millis(), !frozen && staleBytes() == 0, quiesced, name);
        });
    }

    /// Queues a named point that is not a recovery point.
    void inexactPoint(String name) {
        point(Time.millis(), false, false, name);
    }

    /// Queues an exact point for the time of a snapshot that the hub has read completely.
    ///
    /// @param takenMillis a reading of [Time#millis]
    void pointOf(long takenMillis) {
        point(takenMillis, true, false, "");
    }

    private void point(long takenMillis, boolean inSync, boolean quiesced, String name) {
        exclusively(() -> {
            long unreadable =
                    volumes.stream().mapToLong(Volume::unreadableBytes).sum();
            boolean exact = inSync && volumes.stream().noneMatch(Volume::isResized);
            long timeMillis = clock.millis() - (Time.millis() - takenMillis);
            Point point = new Point(
                    number,
                    timeMillis,
                    exact,
                    quiesced,
                    staleBytes(),
                    bytes,
                    unreadable,
                    name,
                    points.hubMillis(takenMillis));
            if (open && exact) {
                points.add(point, takenMillis);
            }
            send(point);
        });
    }

    /// Returns the amount that the hub still has to read.
    long staleBytes() {
        return locked(() -> volumes.stream().mapToLong(Volume::staleBytes).sum());
    }

    /// Returns the age of the newest recovery point that is durable on the hub, or -1 if there is none.
    long behindMillis() {
        return locked(points::ageMillis);
    }

    boolean isBehind() {
        return locked(points::isBehind);
    }

    /// Whether the hub has kept a point of this session. An earlier one may lack a volume, or be on another hub.
    boolean hasPoint() {
        return locked(points::isKeptInSession);
    }

    /// Returns the size of the queue.
    long waitingBytes() {
        return locked(() -> bytes);
    }

    /// Records the hub's acknowledgement of writes and, unless the hub has withheld them, of recovery points.
    void confirm(Message.Ack ack) {
        long upTo = ack.sequence();
        exclusively(() -> {
            confirmedNumber = Math.max(upTo, settledNumber);
            volumes.forEach(volume -> volume.history.acknowledge(upTo));
            volumes.forEach(volume -> volume.unconfirmed.confirm(upTo));
            points.confirm(confirmedNumber, ack);
            confirmed.signalAll();
        });
    }

    /// Waits until the hub has acknowledged everything, the session ends or the time is up.
    ///
    /// @return whether everything is acknowledged
    boolean awaitConfirmed(long nanos) throws InterruptedException {
        lock.lock();
        try {
            long end = Time.nanos() + nanos;
            wake();
            while (open && !hasEverything() && Time.nanos() < end) {
                long _ = confirmed.awaitNanos(PAUSE_NANOS);
            }
            return open && hasEverything();
        } finally {
            lock.unlock();
        }
    }

    private boolean hasEverything() {
        return confirmedNumber >= number && entries.isEmpty() && newest.isEmpty();
    }

    /// Whether the hub has requested more data than the protocol allows without receiving it.
    boolean isOverfull() {
        return waitingBytes() > limitBytes + 2L * Protocol.DATA_BYTES_MAX;
    }

    /// Evaluates an expression under the queue's lock.
    private <T> T locked(Supplier<T> question) {
        lock.lock();
        try {
            return question.get();
        } finally {
            lock.unlock();
        }
    }

    /// Whether the replica should equal the disk in a range, which the caller holds.
    boolean isReplicated(Volume volume, long offset, long length) {
        return locked(() -> volume.isReplicated(offset, length));
    }

    /// Runs a change under the queue's lock.
    void exclusively(Runnable change) {
        lock.lock();
        try {
            change.run();
        } finally {
            lock.unlock();
        }
    }

    /// Waits for messages to send. Only the sender calls it, and must then call [#sent].
    ///
    /// @return the next batch, which may be empty
    Deque<QueuedMessage> take() throws InterruptedException {
        lock.lock();
        try {
            long left = PAUSE_NANOS;
            while (!urgent && (idle || left > 0)) {
                if (idle) {
                    more.await();
                } else {
                    left = more.awaitNanos(left);
                }
            }
            takeNewest();
            Deque<QueuedMessage> batch = firstEntries();
            urgent = !entries.isEmpty();
            idle = batch.isEmpty();
            return batch;
        } finally {
            lock.unlock();
        }
    }

    private Deque<QueuedMessage> firstEntries() {
        Deque<QueuedMessage> batch = new ArrayDeque<>();
        for (long taken = 0; taken < BATCH_BYTES && !entries.isEmpty(); ) {
            QueuedMessage next = entries.remove();
            taken += next.bytes();
            batch.add(next);
        }
        return batch;
    }

    /// Releases a batch that was sent or lost.
    void sent(Deque<QueuedMessage> batch) {
        long released = 0;
        for (QueuedMessage entry : batch) {
            released += entry.bytes();
            entry.payload().release();
        }
        lock.lock();
        try {
            bytes -= released;
        } finally {
            lock.unlock();
        }
    }

    private void add(QueuedMessage entry) {
        takeNewest();
        entries.add(entry);
        bytes += entry.bytes();
    }

    private void takeNewest() {
        if (!newest.isEmpty()) {
            entries.add(newest.take());
        }
    }

    private void wake() {
        if (!urgent) {
            urgent = true;
            more.signal();
        }
    }
}
