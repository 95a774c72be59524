package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.open.ImagePin;
import dev.lockstep.nbd.NbdProtocol;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// The connections of one device. Opens them, enforces their deadlines, and reconnects if the options allow it.
///
/// Each connection has a slot. A lost connection stays in its slot until that slot's keeper thread has replaced it;
/// a request that is sent to it meanwhile fails immediately as lost.
final class Connections {
    /// The resolution of a deadline: a timeout is detected at most 10 % late.
    private static final int TICKS_PER_DEADLINE = 10;

    /// The interval at which an unresponsive server's host is checked.
    private static final Duration HOST_CHECK = Duration.ofSeconds(10);

    /// The initial reconnect backoff.
    private static final Duration PAUSE_MIN = Duration.ofMillis(20);

    private static final Duration PAUSE_MAX = Duration.ofSeconds(1);

    /// The time limit for the handshake of each connection after the first.
    private static final Duration OTHERS_DEADLINE_MAX = Duration.ofSeconds(2);

    private final RemoteOptions options;
    private final boolean onlyReads;
    private final Consumer<BlockException> onFailure;
    private final AtomicReference<@Nullable BlockException> failure = new AtomicReference<>();
    private final AtomicInteger turn = new AtomicInteger();
    private final ThreadLocal<Integer> home = ThreadLocal.withInitial(turn::getAndIncrement);

    /// Filled in order while opening. Afterwards the first [#count] elements are set.
    private final AtomicReferenceArray<@Nullable NbdConnection> places;

    private final List<Thread> keepers;
    private final int count;
    private final RemoteExport export;
    private final Thread watchdog;

    /// Counts a new connection before any request uses it.
    final AtomicLong reconnections = new AtomicLong();

    /// The lost connection that was replaced last, which fails every request. It is set before the count changes.
    volatile @Nullable NbdConnection replaced;

    /// Null if lost connections are not replaced, or if the server has no cache.
    private final @Nullable WriteVerifier verifier;

    /// Null unless lost connections are replaced, and the export is only read, pinned or the target of a copy.
    volatile @Nullable DiskSamples samples;

    /// The counter of `Abortable`.
    final AtomicLong possibleLosses = new AtomicLong();

    /// Whether a possible loss of writes fails the device.
    volatile BooleanSupplier failsOnLoss = () -> false;

    /// Null unless the device has been below the format of a quorum's child.
    volatile @Nullable ImagePin pin;

    private volatile boolean closed;

    /// Why the last new connection was rejected, as the end of a message; otherwise empty.
    private volatile String mismatch = "";

    /// Guards: downSince, failFast. Condition: `changed` is signalled when a connection becomes available, or when
    /// waiting has become pointless.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();

    /// The [System#nanoTime] since which no connection has worked, or null while one works.
    private @Nullable Long downSince;

    /// Whether requests fail instead of waiting for a connection.
    private boolean failFast;

    /// Connects, retrying for [Timeouts#openTimeout].
    ///
    /// @param onlyReads whether a changed export is rejected without failing the device
    /// @param onFailure called once if the device fails permanently
    Connections(RemoteOptions options, boolean onlyReads, Consumer<BlockException> onFailure) throws BlockException {
        this.onlyReads = onlyReads;
        this.options = options;
        this.onFailure = onFailure;
        this.places = new AtomicReferenceArray<>(options.connections());
        this.watchdog =
                ConnectionThreads.create("nbd-client watchdog " + options.uri(), options.waitersRead(), this::watch);
        this.keepers =
                IntStream.range(0, places.length()).mapToObj(this::keeper).toList();
        try {
            openFirst();
            this.count = openOthers();
        } catch (BlockException e) {
            forEach(NbdConnection::close);
            throw e;
        }
        this.export = at(0).export();
        this.verifier = reconnects() && export.has(NbdProtocol.FLAG_SEND_FLUSH) ? new WriteVerifier() : null;
        samples = onlyReads && reconnects() ? new DiskSamples(NbdProtocol.CMD_READ, export) : null;
        watchdog.start();
        if (reconnects()) {
            keepers.subList(0, count).forEach(Thread::start);
        }
    }

    private Thread keeper(int place) {
        return Thread.ofVirtual()
                .name("nbd-client keeper " + place + " " + options.uri())
                .unstarted(() -> keep(place));
    }

    private NbdConnection at(int place) {
        return Objects.requireNonNull(places.get(place));
    }

    private void openFirst() throws BlockException {
        long start = System.nanoTime();
        Duration pause = PAUSE_MIN;
        Duration left = options.timeouts().openTimeout();
        Duration deadline = left.isZero() ? options.timeouts().handshakeDeadline() : left;
        while (true) {
            try {
                open(0, deadline);
                return;
            } catch (BlockException e) {
                left = options.timeouts().openTimeout().minusNanos(System.nanoTime() - start);
                if (!left.isPositive() || Thread.currentThread().isInterrupted()) {
                    throw e;
                }
                LockSupport.parkNanos(this, Math.min(pause.toNanos(), left.toNanos()));
                pause = longer(pause);
                deadline = Collections.max(List.of(left, PAUSE_MAX));
            }
        }
    }

    /// Opens the additional connections. If the server rejects one or leaves it waiting, the device uses those that
    /// it has.
    ///
    /// @return the number of connections
    private int openOthers() throws BlockException {
        Duration deadline = Collections.min(List.of(options.connectDeadline(), OTHERS_DEADLINE_MAX));
        int opened = 1;
        while (opened < places.length() && isMultiConn()) {
            try {
                open(opened, deadline);
            } catch (BlockException _) {
                break;
            }
            String lack = at(opened).export().missingCapability(at(0).export(), onlyReads);
            if (lack != null) {
                throw cannotUse("on another connection " + lack);
            }
            opened++;
        }
        BlockException lost = failure.get();
        if (lost != null) {
            throw lost;
        }
        return opened;
    }

    private void open(int place, Duration deadline) throws BlockException {
        places.set(place, NbdConnection.connect(options, deadline, loss -> onLoss(place, loss)));
    }

    /// Whether a flush on one connection covers them all.
    private boolean isMultiConn() {
        return at(0).export().has(NbdProtocol.FLAG_CAN_MULTI_CONN);
    }

    private BlockException cannotUse(String why) {
        return new BlockException(Kind.INVALID, "%s: %s".formatted(options.uri(), why));
    }

    /// Returns the capabilities that every connection has.
    RemoteExport export() {
        return export;
    }

    int count() {
        return count;
    }

    @Nullable
    WriteVerifier verifier() {
        return verifier;
    }

    boolean trackCopy() {
        boolean verifies = verifier != null && !onlyReads;
        if (verifies) {
            samples = new DiskSamples(NbdProtocol.CMD_WRITE, export);
        }
        return verifies;
    }

    void notePossibleLoss() {
        if (possibleLosses.getAndIncrement() == 0) {
            LoggerFactory.getLogger(Connections.class)
                    .warn("{}: unflushed writes may have been lost in a failed flush or a reconnect", options.uri());
        }
        if (failsOnLoss.getAsBoolean()) {
            fail(new BlockException(
                    Kind.IO,
                    ("cannot use %s: it may have lost writes in a failed flush or a reconnect."
                                    + " Check its storage, and open the image again")
                            .formatted(options.uri())));
        }
    }

    /// Whether a lost connection is replaced.
    boolean reconnects() {
        return options.timeouts().reconnectDelay().isPositive();
    }

    /// Returns the next working connection in round-robin order, or a lost one if none works.
    NbdConnection pick() {
        int first = count == 1 ? 0 : Math.floorMod(nextTurn(), count);
        NbdConnection connection = at(first);
        for (int i = 1; i < count && connection.isLost(); i++) {
            connection = at((first + i) % count);
        }
        return connection;
    }

    /// Returns the connections that work, in the order of their slots.
    List<NbdConnection> working() {
        return IntStream.range(0, count)
                .mapToObj(this::at)
                .filter(it -> !it.isLost())
                .toList();
    }

    /// If waiters read their own replies, each thread keeps to one connection, so that few threads share one.
    private int nextTurn() {
        return options.waitersRead() ? home.get() : turn.getAndIncrement();
    }

    /// Waits for a working connection, until [Timeouts#reconnectDelay] after the last one was lost. A keeper does
    /// not wait, since it provides the connections.
    ///
    /// @throws BlockException if the delay expires or the device has failed permanently
    NbdConnection await() throws BlockException {
        boolean interrupted = false;
        lock.lock();
        try {
            while (true) {
                NbdConnection connection = pick();
                if (!connection.isLost()) {
                    return connection;
                }
                long left = options.timeouts().reconnectDelay().toNanos() - downNanos();
                if (isOver() || failFast || left <= 0 || keepers.contains(Thread.currentThread())) {
                    throw gone(connection);
                }
                try {
                    changed.awaitNanos(left);
                } catch (InterruptedException _) {
                    interrupted = true;
                }
            }
        } finally {
            lock.unlock();
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /// Fails the requests that wait for a connection, and further ones until there is a connection.
    void stopWaiting() {
        lock.lock();
        try {
            failFast = pick().isLost();
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    private BlockException gone(NbdConnection connection) {
        BlockException lost = failure.get();
        if (lost != null) {
            return lost.again();
        }
        String why = closed
                ? "it was closed"
                : "no connection for %d ms; still trying%s"
                        .formatted(Duration.ofNanos(downNanos()).toMillis(), mismatch);
        return new BlockException(Kind.GONE, "%s: %s".formatted(options.uri(), why), connection.loss());
    }

    /// Starts the reconnect delay, but only if no connection works. Otherwise the next loss would find the delay
    /// already expired.
    private void noteLoss() {
        lock.lock();
        try {
            if (pick().isLost()) {
                downNanos();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Returns how long no connection has worked.
    private long downNanos() {
        lock.lock();
        try {
            if (downSince == null) {
                downSince = System.nanoTime();
            }
            return System.nanoTime() - downSince;
        } finally {
            lock.unlock();
        }
    }

    /// Handles the loss of a connection. Without reconnects this aborts all other connections too, because it is
    /// unknown which requests the server executed and whether a new connection would reach the same data. A server
    /// that violated the protocol is never reconnected.
    private void onLoss(int place, BlockException loss) {
        if (!reconnects() || isBreach(loss)) {
            fail(loss);
        } else {
            LockSupport.unpark(keepers.get(place));
        }
    }

    private static boolean isBreach(BlockException loss) {
        return loss.getCause() instanceof ProtocolException;
    }

    /// Replaces the connection of one slot whenever it is lost.
    private void keep(int place) {
        Duration pause = PAUSE_MIN;
        long since = System.nanoTime();
        while (!isOver()) {
            BlockException loss = at(place).loss();
            if (loss == null || isBreach(loss)) {
                LockSupport.park(this);
                continue;
            }
            noteLoss();
            // Keep backing off if the connection was short-lived.
            pause = System.nanoTime() - since > PAUSE_MAX.toNanos() ? PAUSE_MIN : longer(pause);
            since = System.nanoTime();
            LockSupport.parkNanos(this, pause.toNanos());
            if (!isOver()) {
                replace(place);
            }
        }
    }

    private void replace(int place) {
        Duration deadline = options.timeouts().handshakeDeadline();
        NbdConnection fresh;
        try {
            fresh = NbdConnection.connect(options, deadline, loss -> onLoss(place, loss));
            if (fresh.export().headers() == export.headers()
                    && fresh.export().contexts().size() < export.contexts().size()) {
                // A starting server may have added the export between the selection of contexts and GO.
                fresh.close();
                fresh = NbdConnection.connect(options, deadline, loss -> onLoss(place, loss));
            }
        } catch (BlockException _) {
            return;
        }
        String lack = fresh.export().missingCapability(export, onlyReads);
        DiskSamples known = samples;
        boolean isCopy = known != null && known.sampled != DiskSamples.ALL_DATA;
        ImagePin image = pin != null && pin.isNeeded().getAsBoolean() ? pin : null;
        try {
            if (lack == null && image != null && fresh.hasSite && !image.matches(new RemoteSite(this, fresh))) {
                lack = "the export has another image, or another version of it";
            } else if (lack == null && known != null && (isCopy || image != null) && !known.match(fresh)) {
                lack = "the export has other contents";
            }
        } catch (IOException _) {
            // A read error shows nothing about the disk, so the next attempt decides.
            fresh.close();
            return;
        }
        mismatch = lack == null ? "" : ", because %s. Serve the original image again".formatted(lack);
        if (lack != null) {
            fresh.close();
            if (!onlyReads) {
                fail(cannotUse("after reconnecting " + lack));
            }
            return;
        }
        if (!hasUnflushedWrites(fresh, isCopy) || isOver()) {
            fresh.close();
            return;
        }
        lock.lock();
        try {
            replaced = at(place);
            reconnections.incrementAndGet();
            places.set(place, fresh);
            downSince = null;
            failFast = false;
            changed.signalAll();
        } finally {
            lock.unlock();
        }
        if (isOver()) {
            fresh.close();
        }
    }

    /// Returns whether a new connection shows the unflushed writes. If the server has lost them, the device fails.
    /// Those of a copy are written again in a second pass, so that another disk receives no write.
    private boolean hasUnflushedWrites(NbdConnection fresh, boolean isCopy) {
        BlockException cause = null;
        try {
            if (verifier == null) {
                return true;
            } else if (verifier.verify(fresh, false) && (!isCopy || count > 1 || verifier.verify(fresh, true))) {
                if (isCopy && count > 1 && !verifier.unflushed.isEmpty()) {
                    notePossibleLoss();
                }
                return true;
            }
        } catch (BlockException e) {
            if (fresh.isLost()) {
                return false;
            }
            cause = e;
        }
        fail(new BlockException(
                Kind.IO,
                ("%s: after reconnecting, writes that the server acknowledged but did not flush are missing;"
                                + " restart the disk's user, whose caches do not match the disk")
                        .formatted(options.uri()),
                cause));
        return false;
    }

    private static Duration longer(Duration pause) {
        Duration twice = pause.multipliedBy(2);
        return twice.compareTo(PAUSE_MAX) < 0 ? twice : PAUSE_MAX;
    }

    private boolean isOver() {
        return closed || failure.get() != null;
    }

    /// Returns the cause of the permanent failure, or null.
    @Nullable
    BlockException failure() {
        return failure.get();
    }

    private void fail(BlockException cause) {
        if (end(cause)) {
            onFailure.accept(cause);
        }
    }

    /// Aborts all connections permanently, without notifying the owner.
    ///
    /// @return whether they had not been aborted before
    boolean end(BlockException cause) {
        boolean first = failure.compareAndSet(null, cause);
        forEach(connection -> connection.abort(cause));
        wake();
        return first;
    }

    /// Ends all waits, including that of a keeper whose server does not respond.
    private void wake() {
        lock.lock();
        try {
            changed.signalAll();
        } finally {
            lock.unlock();
        }
        for (Thread keeper : keepers) {
            if (!keeper.equals(Thread.currentThread())) {
                keeper.interrupt();
            }
        }
        LockSupport.unpark(watchdog);
    }

    private void forEach(Consumer<NbdConnection> action) {
        for (int place = 0; place < places.length(); place++) {
            NbdConnection connection = places.get(place);
            if (connection != null) {
                action.accept(connection);
            }
        }
    }

    private void watch() {
        boolean hurried = options.requestDeadline().isPositive();
        // The first call of Duration's division loads BigDecimal, which takes tens of milliseconds.
        long periodNanos = hurried ? options.requestDeadline().toNanos() / TICKS_PER_DEADLINE : HOST_CHECK.toNanos();
        while (!isOver()) {
            // The watchdogs of a process wake together, which costs less than one after the other.
            LockSupport.parkNanos(this, periodNanos - Math.floorMod(System.nanoTime(), Math.max(1, periodNanos)));
            forEach(hurried ? connection -> connection.tick(TICKS_PER_DEADLINE) : NbdConnection::checkHost);
        }
    }

    /// Sends DISC on all connections and closes them.
    void close() {
        forEach(NbdConnection::close);
        closed = true;
        wake();
        forEach(NbdConnection::close);
    }
}
