package dev.lockstep.repagent.agent;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.Point;
import dev.lockstep.repagent.Message.RemoteIoRes;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.agent.QueuedMessage.Write;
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

/// What is to be told to the hub, in the one order of a machine's disks. What a guest wrote joins
/// it under the next number, once it is on the disk and before the guest is answered. So what the
/// hub has at any boundary between two numbers is what a power cut could have left.
///
/// It never makes a guest wait: what finds no room, or no hub, is marked in [Volume#stale].
final class SendQueue {
    /// The most that waits: what a slow hub may be behind without losing a moment.
    static final long LIMIT_BYTES = 256L << 20;

    /// The guest's writes are sent together: when there are so many bytes, or after a pause.
    private static final int WAKING_BYTES = 1 << 20;

    private static final long PAUSE_NANOS = TimeUnit.MILLISECONDS.toNanos(5);

    /// What is sent in one go, and is not dropped any more.
    private static final int BATCH_BYTES = 4 << 20;

    /// The longest range that a message can name is longer.
    private static final long LENGTH_MAX = 1L << 39;

    /// Guards: everything below, and the sets of volumes as [Volume] says.
    private final ReentrantLock lock = new ReentrantLock();

    /// Wakes who sends.
    private final Condition more = lock.newCondition();

    /// Wakes who waits until the hub has everything.
    private final Condition confirmed = lock.newCondition();

    private final Deque<QueuedMessage> entries = new ArrayDeque<>();
    /// What follows the entries.
    private final SmallWrites newest = new SmallWrites();

    private final InstantSource clock;
    private final long limitBytes;
    /// Those that the hub knows, or knew last.
    private List<Volume> volumes = List.of();

    private long bytes;
    private long number;
    private long confirmedNumber;

    /// Nothing up to it is under way: the hub has it, or it is stale.
    private long settledNumber;

    /// The points that the hub has not confirmed, oldest first.
    private final Deque<Point> points = new ArrayDeque<>();

    /// When the newest moment was that the hub has for good; 0 if there is none.
    private long momentMillis;

    private boolean urgent;
    private boolean resting;

    /// Whether a hub takes what joins.
    private boolean open;

    SendQueue(InstantSource clock, long limitBytes) {
        this.clock = clock;
        this.limitBytes = limitBytes;
    }

    /// The highest number that was used.
    long number() {
        return ask(() -> number);
    }

    /// A hub that will know these volumes has everything up to a number. What it was sent beyond
    /// that is lost.
    void resume(List<Volume> present, long known) {
        lock.lock();
        try {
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
        } finally {
            lock.unlock();
        }
    }

    /// Takes what joins from now on: the hub knows the volumes.
    void open() {
        lock.lock();
        try {
            open = true;
            volumes.forEach(volume -> volume.reported = true);
        } finally {
            lock.unlock();
        }
    }

    /// The hub is away. What waits is [Volume#unconfirmed].
    void close() {
        lock.lock();
        try {
            open = false;
            volumes.forEach(volume -> volume.reported = false);
            takeNewest();
            newest.release();
            entries.forEach(this::drop);
            entries.clear();
            points.clear();
            wake();
            confirmed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    private void drop(QueuedMessage entry) {
        bytes -= entry.bytes();
        entry.payload().release();
    }

    /// A guest has changed a range, which the caller holds.
    ///
    /// @param data what it wrote; empty for zeroes
    void wrote(Volume volume, long offset, long length, ByteBuffer data) {
        // The hub reads what is stale anyway. Only who holds a range has it be stale no longer.
        if (volume.stale.allSet(Volume.cluster(offset), Volume.clusterAfter(offset + length))) {
            return;
        }
        if (!volume.reported || volume.moment != null) {
            markStale(volume, offset, length);
            return;
        }
        try {
            boolean large = data.remaining() > SmallWrites.BYTES_MAX;
            // Only zeroes can be too long for one message.
            for (long at = 0; at < length; at += LENGTH_MAX) {
                join(
                        new Write(volume, offset + at, Math.min(LENGTH_MAX, length - at)),
                        data,
                        large ? Payload.copyOf(data) : null);
            }
        } catch (OutOfMemoryError _) {
            markStale(volume, offset, length);
        }
    }

    /// Gives a write the next number.
    ///
    /// @param copy of the data, unless that is small
    private void join(Write write, ByteBuffer data, @Nullable Payload copy) {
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

    /// The queue is full: everything that guests wrote is read again instead. What the hub waits
    /// for stays, so that it gets on. A point after what was dropped is no moment of the disks.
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

    /// A guest has changed a range, which the caller holds, and the hub is to read it. A point that
    /// comes later is no moment of the disks: so whoever finds the marks is sure that they count.
    void markStale(Volume volume, long offset, long length) {
        exclusively(() -> volume.markStale(offset, length));
    }

    /// A guest's write has failed. The caller holds the range, of which each byte may have changed.
    void failed(Volume volume, long offset, long length, int status) {
        lock.lock();
        try {
            volume.markStale(offset, length);
            if (volume.reported) {
                Write told = new Write(volume, offset, Math.min(length, LENGTH_MAX));
                add(QueuedMessage.of(told.message(status, ++number, Message.NOTHING)));
            }
        } finally {
            lock.unlock();
        }
    }

    /// Answers a read of the hub. The caller holds the range.
    ///
    /// @param payload what was read; nothing for zeroes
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

    /// Answers a request of the hub with a status alone.
    void answer(int request, Volume volume, int status) {
        lock.lock();
        try {
            tell(new RemoteIoRes(request, status, volume.id, ++number, Message.NOTHING));
        } finally {
            lock.unlock();
        }
    }

    /// The hub's copy of a range, which the caller holds, was compared with the disk.
    ///
    /// @return whether they are equal for good: nothing is under way that would change the copy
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

    /// Tells the hub something that is no change of a disk.
    void tell(Message message) {
        lock.lock();
        try {
            if (open) {
                add(QueuedMessage.of(message));
                wake();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Tells the hub what it has once it has come so far.
    ///
    /// @param quiesced whether the guest has written everything it knew
    void point(String name, boolean quiesced) {
        lock.lock();
        try {
            boolean frozen = volumes.stream().anyMatch(volume -> volume.moment != null);
            point(clock.millis(), !frozen && staleBytes() == 0, quiesced, name);
        } finally {
            lock.unlock();
        }
    }

    /// Tells the hub that it has a moment which is over.
    void pointOf(long timeMillis) {
        point(timeMillis, true, false, "");
    }

    private void point(long timeMillis, boolean inSync, boolean quiesced, String name) {
        lock.lock();
        try {
            long unreadable =
                    volumes.stream().mapToLong(Volume::unreadableBytes).sum();
            boolean exact = inSync && volumes.stream().noneMatch(Volume::isResized);
            Point point = new Point(number, timeMillis, exact, quiesced, staleBytes(), bytes, unreadable, name);
            if (open && exact) {
                points.add(point);
            }
            tell(point);
        } finally {
            lock.unlock();
        }
    }

    /// What the hub has yet to read.
    long staleBytes() {
        return ask(() -> volumes.stream().mapToLong(Volume::staleBytes).sum());
    }

    /// How old the newest moment is that the hub has for good; -1 if there is none.
    long behindMillis() {
        return ask(() -> momentMillis == 0 ? -1 : Math.max(0, clock.millis() - momentMillis));
    }

    /// What waits to be sent.
    long waitingBytes() {
        return ask(() -> bytes);
    }

    /// The hub has everything up to a number.
    void confirm(long upTo) {
        lock.lock();
        try {
            confirmedNumber = Math.max(upTo, settledNumber);
            volumes.forEach(volume -> volume.unconfirmed.confirm(upTo));
            while (!points.isEmpty() && points.getFirst().sequence() <= confirmedNumber) {
                momentMillis = points.remove().timeMillis();
            }
            confirmed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Waits until the hub has everything, if it is there.
    ///
    /// @return whether it has
    boolean awaitConfirmed(long nanos) throws InterruptedException {
        lock.lock();
        try {
            long end = System.nanoTime() + nanos;
            wake();
            while (open && !hasEverything() && System.nanoTime() < end) {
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

    /// Whether the hub asks for more than it takes.
    boolean isOverfull() {
        return waitingBytes() > limitBytes + 2L * Protocol.DATA_BYTES_MAX;
    }

    /// Looks at what this queue's lock guards.
    private <T> T ask(Supplier<T> question) {
        lock.lock();
        try {
            return question.get();
        } finally {
            lock.unlock();
        }
    }

    /// Whether the hub must have a range, which the caller holds, as it is on the disk.
    boolean isReplicated(Volume volume, long offset, long length) {
        return ask(() -> volume.isReplicated(offset, length));
    }

    /// Changes sets of the volumes that only this queue's lock guards.
    void exclusively(Runnable change) {
        lock.lock();
        try {
            change.run();
        } finally {
            lock.unlock();
        }
    }

    /// Waits for something to send. One thread does, and calls [#sent] in any case.
    ///
    /// @return what comes next; nothing after a pause
    Deque<QueuedMessage> take() throws InterruptedException {
        lock.lock();
        try {
            long left = PAUSE_NANOS;
            while (!urgent && (resting || left > 0)) {
                if (resting) {
                    more.await();
                } else {
                    left = more.awaitNanos(left);
                }
            }
            takeNewest();
            Deque<QueuedMessage> batch = firstEntries();
            urgent = !entries.isEmpty();
            resting = batch.isEmpty();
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

    /// What was taken is sent, or lost.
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
