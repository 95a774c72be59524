package dev.lockstep.export.vhost;

import dev.lockstep.export.Spinner;
import dev.lockstep.export.TransferBuffers;
import dev.lockstep.unix.Descriptor;
import java.io.IOException;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicLong;

/// The thread of a running queue. It takes requests from the ring, runs what it can without blocking, and publishes
/// the results.
final class QueueWorker {
    /// The most requests of one queue that are on virtual threads.
    private static final int BLOCKED_MAX = 256;

    /// An interrupt is sent after this many requests or bytes, so that the guest refills the ring meanwhile.
    private static final int BATCH_REQUESTS = 16;

    private static final int BATCH_BYTES = 256 << 10;

    /// The queue's connection to the front end.
    interface Owner {
        /// Interrupts the guest.
        void interrupt();

        /// Reports why the queue has stopped.
        void reportFault(String reason);

        /// Returns whether the connection has ended. Unfinished requests are then left to the next connection.
        boolean isAbandoned();
    }

    private final Owner owner;
    private final SplitRing ring;
    private final BlockRequest.Context context;
    private final Descriptor kick;
    private final Descriptor wakeUp;
    private final Thread thread;

    /// The memory that the blocked requests of all queues hold, in bytes.
    private final AtomicLong heldBytes;

    /// The requests whose blocking step has ended.
    private final Queue<BlockRequest> returned = new ConcurrentLinkedQueue<>();

    private volatile boolean stopping;
    private volatile boolean sleeping;

    // The remaining fields belong to the thread.

    private final Spinner spinner = new Spinner();

    /// The number of requests that are on virtual threads or in `returned`.
    private int blocked;

    /// Whether the ring is malformed, so that no further request is taken.
    private boolean malformed;

    /// Whether guest memory is inaccessible, so that no request can be completed.
    private boolean failed;

    /// Starts the thread.
    ///
    /// @param kick the guest's notifications; it stays open until [#stop] has returned
    QueueWorker(
            String name,
            Owner owner,
            SplitRing ring,
            BlockRequest.Context context,
            Descriptor kick,
            AtomicLong heldBytes)
            throws IOException {
        this.owner = owner;
        this.ring = ring;
        this.context = context;
        this.kick = kick;
        this.heldBytes = heldBytes;
        wakeUp = Descriptor.eventFd();
        thread = Thread.ofPlatform().name(name).daemon().unstarted(this::run);
        thread.start();
    }

    /// Waits until the requests that were taken have ended, and returns the index of the next one.
    int stop() {
        stopping = true;
        wakeUp.signal();
        boolean interrupted = false;
        while (thread.isAlive()) {
            try {
                thread.join();
            } catch (InterruptedException _) {
                // The caller is about to unmap the memory that the thread uses.
                interrupted = true;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
        wakeUp.close();
        return ring.base();
    }

    private void run() {
        // An interrupt may have been lost while the queue was not running.
        owner.interrupt();
        do {
            try {
                serve();
            } catch (ProtocolViolation e) {
                fail(String.valueOf(e.getMessage()));
            } catch (InternalError _) {
                fail("the front end has truncated its memory");
            } catch (RuntimeException | OutOfMemoryError e) {
                fail(e.toString());
                thread.getUncaughtExceptionHandler().uncaughtException(thread, e);
            }
        } while (blocked > 0);
    }

    private void fail(String reason) {
        failed = true;
        owner.reportFault(reason);
    }

    private void serve() throws ProtocolViolation {
        while (blocked > 0 || isTaking()) {
            if (serveBatch()) {
                spinner.foundWork();
            } else if (!spinner.keepsPolling() || blocked > 0) {
                sleep();
            }
        }
        if (usesRing()) {
            // The next back end may rely on a notification.
            ring.enableKicks();
        }
    }

    private boolean usesRing() {
        return !failed && !owner.isAbandoned();
    }

    private boolean isTaking() {
        return usesRing() && !malformed && (!stopping || ring.hasUnfinished());
    }

    /// A queue without blocked requests may always take one, because no completion would wake it.
    private boolean hasCapacity() {
        return isTaking()
                && (blocked == 0 || (blocked < BLOCKED_MAX && heldBytes.get() < TransferBuffers.BUDGET_BYTES));
    }

    /// Advances the returned and the new requests, and returns whether there were any.
    private boolean serveBatch() throws ProtocolViolation {
        int requests = 0;
        for (long bytes = 0; requests < BATCH_REQUESTS && bytes < BATCH_BYTES; requests++) {
            BlockRequest request = returned.poll();
            if (request != null) {
                blocked--;
                heldBytes.addAndGet(-request.heldBytes());
            } else if (hasCapacity() && ring.hasRequest()) {
                try {
                    request = new BlockRequest(context, ring.take());
                } catch (ProtocolViolation e) {
                    malformed = true;
                    owner.reportFault(String.valueOf(e.getMessage()));
                    break;
                }
            } else {
                break;
            }
            if (usesRing()) {
                advance(request);
            }
            bytes += request.length();
        }
        if (usesRing() && ring.needsInterrupt()) {
            owner.interrupt();
        }
        return requests > 0;
    }

    private void advance(BlockRequest request) throws ProtocolViolation {
        if (request.advance(blocked > 0 || ring.hasRequest())) {
            request.publish(ring);
            return;
        }
        blocked++;
        heldBytes.addAndGet(request.heldBytes());
        Thread.startVirtualThread(() -> {
            request.runBlockingStep();
            returned.add(request);
            if (sleeping) {
                wakeUp.signal();
            }
        });
    }

    private void sleep() throws ProtocolViolation {
        sleeping = true;
        boolean wantsRequests = hasCapacity();
        if (wantsRequests) {
            ring.enableKicks();
        }
        boolean waits = wantsRequests ? !ring.hasRequest() && (blocked > 0 || isTaking()) : blocked > 0;
        if (waits && returned.isEmpty() && kick.awaitReadable(wakeUp)) {
            kick.clear();
        }
        sleeping = false;
        if (hasCapacity()) {
            ring.disableKicks();
        }
    }
}
