package dev.lockstep.nbd.client;

import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.function.Consumer;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// The requests of one connection that have no reply yet, indexed by cookie.
///
/// A cookie is a sequence number with the slot index in its low bits. A stale or invented cookie therefore does not
/// match the request that now has the slot.
final class InFlight {
    private static final int SLOT_BITS = 16;
    private static final int SLOT_MASK = (1 << SLOT_BITS) - 1;

    private final AtomicReferenceArray<@Nullable ClientRequest> slots;
    private final Semaphore free;
    private final AtomicInteger sequence = new AtomicInteger();
    private final AtomicLong sentBytes = new AtomicLong();

    /// The requests whose replies have a payload.
    private final AtomicInteger queries = new AtomicInteger();

    InFlight(int max) {
        slots = new AtomicReferenceArray<>(max);
        free = new Semaphore(max);
    }

    /// Assigns a slot and a cookie to the request. Blocks while no slot is free.
    void add(ClientRequest request) {
        free.acquireUninterruptibly();
        place(request);
    }

    /// Gives the request a slot and its cookie if a slot is free.
    boolean tryAdd(ClientRequest request) {
        boolean added = free.tryAcquire();
        if (added) {
            place(request);
        }
        return added;
    }

    private void place(ClientRequest request) {
        sentBytes.addAndGet(request.sentBytes());
        if (request.hasReplyPayload()) {
            queries.incrementAndGet();
        }
        int number = sequence.getAndIncrement();
        int slot = Integer.remainderUnsigned(number, slots.length());
        while (true) {
            request.cookie = (long) number << SLOT_BITS | slot;
            if (slots.compareAndSet(slot, null, request)) {
                return;
            }
            slot = slot + 1 == slots.length() ? 0 : slot + 1;
        }
    }

    /// Frees the slot.
    void remove(ClientRequest request) {
        if (slots.compareAndSet((int) request.cookie & SLOT_MASK, request, null)) {
            sentBytes.addAndGet(-request.sentBytes());
            if (request.hasReplyPayload()) {
                queries.decrementAndGet();
            }
            free.release();
        }
    }

    @Nullable
    ClientRequest find(long cookie) {
        int slot = (int) cookie & SLOT_MASK;
        ClientRequest request = slot < slots.length() ? slots.get(slot) : null;
        return request != null && request.cookie == cookie ? request : null;
    }

    /// Returns the request that got its slot first, or null.
    @Nullable
    ClientRequest oldest() {
        ClientRequest oldest = null;
        for (int slot = 0; slot < slots.length(); slot++) {
            ClientRequest request = slots.get(slot);
            // Sequence numbers wrap around.
            if (request != null && (oldest == null || number(request) - number(oldest) < 0)) {
                oldest = request;
            }
        }
        return oldest;
    }

    private static int number(ClientRequest request) {
        return (int) (request.cookie >> SLOT_BITS);
    }

    /// Returns the size of the requests on the wire, which is the most that the socket still has to send.
    long sentBytes() {
        return sentBytes.get();
    }

    /// Whether a reply is due that has a payload, and so can be long.
    boolean awaitsData() {
        return queries.get() > 0;
    }

    int count() {
        return slots.length() - free.availablePermits();
    }

    /// Returns whether any request matches, stopping at the first match.
    boolean any(Predicate<ClientRequest> test) {
        for (int slot = 0; slot < slots.length(); slot++) {
            ClientRequest request = slots.get(slot);
            if (request != null && test.test(request)) {
                return true;
            }
        }
        return false;
    }

    void forEach(Consumer<ClientRequest> action) {
        for (int slot = 0; slot < slots.length(); slot++) {
            ClientRequest request = slots.get(slot);
            if (request != null) {
                action.accept(request);
            }
        }
    }
}
