package dev.lockstep.block.intent;

import dev.lockstep.block.bitmap.ClusterBitmap;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;

/// The regions whose bits a [WriteIntentFile] stores although they are not marked, so that a mark there needs no sync.
/// Thread-safe.
///
/// A reservation can be released at any time, without a flush of the disk or of its replica: a region that has been
/// written meanwhile has a mark of its own.
final class Reservations {
    private record Range(long from, long to) {}

    /// Guards all changes, and keeps a release out of [#ifDurable].
    private final ReentrantLock lock = new ReentrantLock();

    /// The regions whose bits the file is to receive.
    private final ClusterBitmap wanted;

    /// The wanted regions whose bits are on stable storage.
    private final ClusterBitmap durable;

    /// The ranges that wait for the next store, and those that the present one covers.
    private final List<Range> waiting = new ArrayList<>();

    private final List<Range> storing = new ArrayList<>();

    Reservations(long regions) {
        wanted = new ClusterBitmap(regions);
        durable = new ClusterBitmap(regions);
    }

    /// Reserves the regions from `from` to before `to`.
    ///
    /// @param onChange makes the next store write their pages
    void add(long from, long to, Runnable onChange) {
        locked(() -> {
            wanted.set(from, to);
            onChange.run();
            waiting.add(new Range(from, to));
        });
    }

    /// Releases a range that was passed to [#add].
    void remove(long from, long to) {
        locked(() -> {
            waiting.remove(new Range(from, to));
            storing.remove(new Range(from, to));
            durable.clear(from, to);
            wanted.clear(from, to);
        });
    }

    /// Precedes a store of the changed pages. One runs at a time.
    void beginStore() {
        locked(() -> {
            storing.addAll(waiting);
            waiting.clear();
        });
    }

    /// Follows a successful store.
    void endStore() {
        locked(() -> {
            storing.forEach(range -> durable.set(range.from, range.to));
            storing.clear();
        });
    }

    /// Returns the bits that the file is to receive for 64 regions.
    long word64(long from) {
        return wanted.word64(from);
    }

    /// Runs a task if the regions from `from` to before `to` are durably reserved, and returns whether they are.
    boolean ifDurable(long from, long to, Runnable task) {
        lock.lock();
        try {
            boolean isDurable = durable.allSet(from, to);
            if (isDurable) {
                task.run();
            }
            return isDurable;
        } finally {
            lock.unlock();
        }
    }

    private void locked(Runnable task) {
        lock.lock();
        try {
            task.run();
        } finally {
            lock.unlock();
        }
    }
}
