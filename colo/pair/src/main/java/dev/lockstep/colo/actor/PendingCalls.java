package dev.lockstep.colo.actor;

import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Pending requests, each awaited by the thread that made it. Thread-safe.
final class PendingCalls<T> {
    /// Guards: waiting, last.
    private final ReentrantLock lock = new ReentrantLock();

    private final Map<Long, BlockingQueue<T>> waiting = new HashMap<>();
    private @Nullable T last;

    /// Registers a request before it is made.
    ///
    /// @param closed the reply if [#close] has already been called
    void expect(long request, T closed) {
        BlockingQueue<T> reply = new ArrayBlockingQueue<>(1);
        lock.lock();
        try {
            waiting.put(request, reply);
            if (last != null) {
                reply.add(closed);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Completes a request. Its caller may have stopped waiting.
    void put(long request, T reply) {
        lock.lock();
        try {
            BlockingQueue<T> place = waiting.get(request);
            if (place != null && place.isEmpty()) {
                place.add(reply);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Waits for the reply to a registered request.
    T take(long request) throws InterruptedException {
        BlockingQueue<T> place;
        lock.lock();
        try {
            place = waiting.get(request);
        } finally {
            lock.unlock();
        }
        if (place == null) {
            throw new IllegalStateException("unregistered request " + request);
        }
        try {
            return place.take();
        } finally {
            lock.lock();
            try {
                waiting.remove(request);
            } finally {
                lock.unlock();
            }
        }
    }

    /// Completes all pending and future requests.
    void close(T reply) {
        lock.lock();
        try {
            last = reply;
            waiting.values().forEach(place -> place.offer(reply));
        } finally {
            lock.unlock();
        }
    }
}
