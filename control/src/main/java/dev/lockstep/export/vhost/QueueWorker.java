package dev.lockstep.export.vhost;

import dev.lockstep.export.LoopCalls;
import dev.lockstep.export.TransferBuffers;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.LoopThreads;
import dev.lockstep.unix.LoopThreads.Turn;
import dev.lockstep.unix.Spinner;
import java.io.IOException;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// The event loop of a running queue. It takes requests from the ring, runs what it can without blocking, and publishes
/// the results. A lone write or flush blocks on one of its [LoopThreads], and other requests on virtual threads.
final class QueueWorker {
    /// The most requests of one queue that are in a blocking step.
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
    private final LoopThreads threads;
    private final LoopCalls calls;

    /// Gets a permit when the loop has paused or ended. The connection's thread then owns the leader's fields.
    private final Semaphore halted = new Semaphore(0);

    private final Semaphore resumed = new Semaphore(0);

    /// The memory that the blocked requests of all queues hold, in bytes.
    private final AtomicLong heldBytes;

    /// The requests whose blocking step has ended.
    private final Queue<BlockRequest> returned = new ConcurrentLinkedQueue<>();

    /// True from [#pause] until the loop may continue. Only the connection's thread changes it.
    private volatile boolean pausing;

    private volatile boolean sleeping;

    // The remaining fields belong to the leader.

    private final Spinner spinner = new Spinner(Spinner.DEFAULT_SPIN);

    private boolean stopping;
    private boolean ended;

    /// The request that is being advanced. It is not in a blocking step.
    private @Nullable BlockRequest current;

    /// The number of requests that are in a blocking step or in `returned`.
    private int blocked;

    /// Whether one of them is a job of `threads`.
    private boolean hasJob;

    /// Whether the ring is malformed, so that no further request is taken.
    private boolean malformed;

    /// Whether guest memory is inaccessible, so that no request can be completed.
    private boolean failed;

    /// Starts the loop.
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
        try {
            threads = new LoopThreads(
                    this::turn,
                    kick.number(),
                    Thread.ofPlatform().name(name).daemon().factory());
        } catch (IOException e) {
            wakeUp.close();
            throw e;
        }
        calls = new LoopCalls(threads);
        // An interrupt may have been lost while the queue was not running.
        owner.interrupt();
        threads.start();
    }

    /// Halts the loop between two turns, and returns false if it has ended after a fault. Blocking steps continue, and
    /// a call that hangs on the loop becomes one, so this does not wait for the disk. Idempotent.
    boolean pause() {
        if (!pausing) {
            pausing = true;
            wake();
            halted.acquireUninterruptibly();
        }
        return !ended;
    }

    /// Continues a paused loop, and examines a malformed ring again. The loop stays paused while the ring is outside
    /// the guest's memory, because QEMU resizes a region by removing it and adding another.
    void resume(SplitRing.Addresses addresses) {
        if (pausing && locate(addresses)) {
            malformed = false;
            proceed();
        }
    }

    /// Waits until the requests that were taken have ended, and returns the index of the next one.
    int stop(SplitRing.Addresses addresses) {
        if (pause()) {
            stopping = true;
            failed |= !locate(addresses);
            proceed();
            halted.acquireUninterruptibly();
        }
        wakeUp.close();
        return ring.base();
    }

    private boolean locate(SplitRing.Addresses addresses) {
        try {
            ring.locate(addresses);
            return true;
        } catch (ProtocolViolation _) {
            return false;
        }
    }

    private void proceed() {
        // The eventfd for interrupts may have been replaced.
        owner.interrupt();
        pausing = false;
        resumed.release();
    }

    /// After [#stop], returns whether a read that hangs may still fill the scratch buffer.
    boolean holdsScratch() {
        return calls.isHung();
    }

    private void wake() {
        wakeUp.signal();
        threads.wake();
    }

    private Turn turn(boolean maySleep) {
        try {
            return serve(maySleep);
        } catch (ProtocolViolation e) {
            fail(String.valueOf(e.getMessage()));
        } catch (LoopThreads.LeadLost e) {
            throw e;
        } catch (InternalError _) {
            fail("the front end has truncated its memory, or the host has no free huge page");
        } catch (RuntimeException | Error e) {
            fail(e.toString());
            Thread.currentThread().getUncaughtExceptionHandler().uncaughtException(Thread.currentThread(), e);
        }
        return Turn.BUSY;
    }

    private void fail(String reason) {
        failed = true;
        endCurrent();
        owner.reportFault(reason);
    }

    private Turn serve(boolean maySleep) throws ProtocolViolation {
        BooleanSupplier lateCall = calls.takeOver();
        if (lateCall != null && current != null) {
            try {
                current.takeOver(lateCall);
            } finally {
                // The guest's memory must stay mapped while the call uses it.
                startBlockingStep(current, false);
            }
        }
        if (pausing) {
            halted.release();
            resumed.acquireUninterruptibly();
        }
        boolean _ = threads.finishJobs();
        if (sleeping) {
            endSleep(kick.isReadable());
        }
        if (blocked == 0 && !isTaking()) {
            if (usesRing()) {
                // The next back end may rely on a notification.
                ring.enableKicks();
            }
            ended = true;
            halted.release();
            return Turn.ENDED;
        }
        if (serveBatch()) {
            spinner.foundWork(System.nanoTime());
            return hasJob && prepareSleep() ? Turn.IDLE : Turn.BUSY;
        }
        if ((spinner.keepsPolling(System.nanoTime()) && blocked == 0) || !prepareSleep()) {
            return Turn.BUSY;
        }
        if (maySleep) {
            endSleep(kick.awaitReadable(wakeUp));
            return Turn.BUSY;
        }
        return Turn.IDLE;
    }

    /// @param isKicked whether `kick` is readable. A read might block otherwise, because the front end shares its flags
    private void endSleep(boolean isKicked) throws ProtocolViolation {
        sleeping = false;
        if (isKicked) {
            kick.clear();
        }
        if (hasCapacity()) {
            ring.disableKicks();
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
                    request = new BlockRequest(context, calls, ring.take());
                } catch (ProtocolViolation e) {
                    malformed = true;
                    owner.reportFault(String.valueOf(e.getMessage()));
                    break;
                }
            } else {
                break;
            }
            current = request;
            if (usesRing()) {
                advance(request);
            }
            endCurrent();
            bytes += request.length();
        }
        if (usesRing() && ring.needsInterrupt()) {
            owner.interrupt();
        }
        return requests > 0;
    }

    private void advance(BlockRequest request) throws ProtocolViolation {
        boolean isAlone = blocked == 0 && !ring.hasRequest();
        if (request.advance(!isAlone)) {
            request.publish(ring);
        } else {
            startBlockingStep(request, isAlone);
        }
    }

    private void endCurrent() {
        if (current != null) {
            current.release();
            current = null;
        }
    }

    private void startBlockingStep(BlockRequest request, boolean isAlone) {
        current = null;
        request.retainMemory();
        blocked++;
        heldBytes.addAndGet(request.heldBytes());
        if (isAlone
                && !request.isRead()
                && threads.offer(request::runBlockingStep, () -> {
                    hasJob = false;
                    returned.add(request);
                })) {
            hasJob = true;
            return;
        }
        Thread.startVirtualThread(() -> {
            request.runBlockingStep();
            returned.add(request);
            if (sleeping) {
                wake();
            }
        });
    }

    /// Enables notifications, and returns whether nothing has arrived meanwhile.
    private boolean prepareSleep() throws ProtocolViolation {
        sleeping = true;
        boolean wantsRequests = hasCapacity();
        if (wantsRequests) {
            ring.enableKicks();
        }
        boolean waits = wantsRequests ? !ring.hasRequest() && (blocked > 0 || isTaking()) : blocked > 0;
        return waits && returned.isEmpty();
    }
}
