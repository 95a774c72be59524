package dev.lockstep.nbd.client;

import dev.lockstep.unix.LoopThreads;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/// Decides which thread reads the replies of a connection; only one reads at a time.
///
/// By default a dedicated reader thread does, and wakes the callers whose requests have settled. With
/// [RemoteOptions#waitersRead], a platform thread that awaits a reply reads for all callers until its own reply has
/// arrived, which avoids a wake-up. The threads of an event loop always do so. The reader thread yields to such
/// threads and checks again after a short time. Replies that no thread awaits are therefore still read, which a server
/// may need before it accepts more requests, and the end of an idle connection is detected.
///
/// A thread that stops reading wakes another waiter. A waiter registers on its request before it checks for an
/// active reader, and a reader looks for waiters after it has stopped, so at least one of the two sees the other.
final class ReplyReader {
    /// How long the reader thread leaves the replies to the waiters before it checks again.
    private static final Duration ASIDE = Duration.ofMillis(20);

    /// That time while waiters send one request at a time. With many connections, the checks would otherwise wake more
    /// threads than the requests do.
    private static final Duration ASIDE_LONG = Duration.ofMillis(200);

    private final NbdConnection connection;
    private final Incoming incoming;
    private final InFlight inFlight;
    private final boolean waitersRead;

    private final AtomicBoolean taken = new AtomicBoolean();
    private final Thread reader;

    /// Asks the reader thread to yield.
    private volatile boolean wanted;

    /// Whether a waiter has read since the reader thread last checked.
    private volatile boolean waiterHasRead;

    ReplyReader(NbdConnection connection, Incoming incoming, InFlight inFlight, boolean waitersRead) {
        this.connection = connection;
        this.incoming = incoming;
        this.inFlight = inFlight;
        this.waitersRead = waitersRead;
        this.reader = ConnectionThreads.create("nbd-client " + connection.description(), waitersRead, this::read);
    }

    void start() {
        reader.start();
    }

    /// Lets the reader see that the connection has ended.
    void end() {
        LockSupport.unpark(reader);
    }

    private void read() {
        while (!connection.isLost()) {
            boolean isSteady = waiterHasRead && inFlight.count() <= 1;
            boolean isNeeded = !waiterHasRead || inFlight.any(ClientRequest::isAwaited);
            waiterHasRead = false;
            if (isNeeded && taken.compareAndSet(false, true)) {
                wanted = false;
                readUntil(() -> wanted);
            }
            LockSupport.parkNanos(this, (isSteady ? ASIDE_LONG : ASIDE).toNanos());
        }
    }

    /// Whether the calling thread may read replies. Virtual threads do not, because waking one is cheaper than letting
    /// it wait for a socket.
    boolean mayCallerRead() {
        return (waitersRead || LoopThreads.isCurrent())
                && !Thread.currentThread().isVirtual();
    }

    /// Reads until the request is settled, unless another thread is reading.
    ///
    /// @return false if the caller must park until it is woken
    boolean readFor(ClientRequest request) {
        if (connection.isLost()) {
            return false;
        }
        if (!request.isReadByWaiter()) {
            if (!taken.get()) {
                LockSupport.unpark(reader);
            }
            return false;
        }
        return tryReadUntil(request::isSettled);
    }

    /// Waits for one reply and reads all that have arrived with it, unless another thread is reading.
    ///
    /// @param request a request without whose reply the wait would be endless
    /// @return false if the caller must park until it is woken
    boolean readArrived(ClientRequest request) {
        long before = incoming.replies();
        return !connection.isLost()
                && !request.isSettled()
                && tryReadUntil(() -> (request.isSettled() || incoming.replies() > before) && incoming.isDrained());
    }

    /// Reads the replies that have arrived, unless one of them may be long or another thread is reading.
    void poll() {
        long before = incoming.replies();
        boolean _ = !inFlight.awaitsData()
                && tryReadUntil(() -> incoming.isDrained() && (incoming.replies() > before || !incoming.hasArrived()));
    }

    private boolean tryReadUntil(BooleanSupplier isEnough) {
        if (!taken.compareAndSet(false, true)) {
            wanted = true;
            if (!taken.compareAndSet(false, true)) {
                return false;
            }
        }
        waiterHasRead = true;
        boolean interrupted = Thread.interrupted(); // An interrupted read would close the socket.
        readUntil(isEnough);
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
        return true;
    }

    /// Reads replies, and then gives up the role of the reader, which the caller has taken.
    private void readUntil(BooleanSupplier isEnough) {
        try {
            while (!connection.isLost() && !isEnough.getAsBoolean()) {
                incoming.readReply();
            }
        } catch (IOException | RuntimeException e) {
            connection.lose(e);
        } finally {
            taken.set(false);
            wakeAnother();
        }
    }

    private void wakeAnother() {
        if (inFlight.count() == 0 || inFlight.any(ClientRequest::wakeToRead)) {
            return;
        }
        if (inFlight.any(ClientRequest::isAwaited)) {
            LockSupport.unpark(reader);
        }
    }
}
