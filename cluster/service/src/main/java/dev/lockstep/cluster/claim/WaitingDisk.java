package dev.lockstep.cluster.claim;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A writable disk behind an NBD connection, as the kernel of this host uses it. It outlives its server. Thread-safe.
///
/// Requests wait without a limit for a connection and for space. A subclass decides whether a new connection leads to
/// the same data. If the kernel's caches may no longer match the disk, all requests fail from then on.
public abstract class WaitingDisk implements BlockDevice, Resizable {
    public static final String REVOKED = "the volume was taken from this host";

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.mount");
    private static final Duration RETRY_INTERVAL = Duration.ofMillis(250);
    private static final Duration CHECK_INTERVAL = Duration.ofSeconds(5);
    private static final int ALL = Integer.MAX_VALUE;

    /// A request, which may be sent several times.
    protected interface Request {
        void run(BlockDevice connection) throws BlockException;
    }

    private final String description;
    private final int retriesAfterError;
    private final Runnable failed;
    private final Loop checks;
    private final AtomicReference<@Nullable String> failure = new AtomicReference<>();

    /// A request or a check takes one permit, and a change of the connection takes all.
    private final Semaphore access = new Semaphore(ALL, true);

    private volatile @Nullable BlockDevice connection;
    private volatile long sizeBytes;

    /// Why the last attempt to connect has failed; null after one that has succeeded.
    private volatile @Nullable String obstacle;

    /// @param retriesAfterError on how many new connections a request is repeated after an I/O error
    /// @param failed runs when the disk has failed, on any thread
    @SuppressWarnings("this-escape") // The loop starts in `connect`.
    protected WaitingDisk(String description, int retriesAfterError, Runnable failed) {
        this.description = description;
        this.retriesAfterError = retriesAfterError;
        this.failed = failed;
        checks = new Loop(description, this::checkPeriodically);
    }

    /// Opens a connection, passes it to [#adopt], and prepares it for requests or calls [#fail]. No request or check
    /// runs meanwhile. After an exception it is called again.
    protected abstract void establish() throws IOException, InterruptedException;

    /// Returns false if a connection must be replaced. It runs every few seconds, beside the requests.
    protected abstract boolean isCurrent(BlockDevice connection) throws IOException, InterruptedException;

    /// Takes a new connection, which [#fail] then ends.
    protected final void adopt(BlockDevice fresh) throws BlockException {
        connection = fresh;
        requireWorking();
    }

    /// Sets the size that the disk has until its first connection.
    protected final void assumeSize(long bytes) {
        sizeBytes = bytes;
    }

    /// Waits until the disk is connected or has failed.
    public final void connect() throws BlockException {
        reconnect(null);
        checks.start();
    }

    /// Takes the disk's present size, which only a new connection shows.
    public final void updateSize() throws BlockException {
        reconnect(connection);
    }

    /// Returns why all requests fail; null if they do not.
    public final @Nullable String failure() {
        return failure.get();
    }

    /// Returns why requests wait for a connection; null if they do not.
    public final @Nullable String obstacle() {
        return failure.get() == null ? obstacle : null;
    }

    /// Fails the waiting requests and all later ones.
    public final void fail(String reason) {
        if (failure.compareAndSet(null, reason)) {
            LOG.warn("{}: all requests fail, because {}", description, reason);
            failed.run();
        }
        close();
    }

    protected final void requireWorking() throws BlockException {
        if (failure.get() != null) {
            throw new BlockException(Kind.IO, "%s: %s".formatted(description, failure.get()));
        }
    }

    private Duration checkPeriodically() throws IOException, InterruptedException {
        access.acquire();
        BlockDevice used = connection;
        try {
            if (isCurrent(Objects.requireNonNull(used))) {
                return CHECK_INTERVAL;
            }
        } finally {
            access.release();
        }
        reconnect(used);
        return CHECK_INTERVAL;
    }

    /// Replaces a connection after its last request has ended, unless another thread has replaced it.
    private void reconnect(@Nullable BlockDevice old) throws BlockException {
        // A check keeps its permit while the service hangs.
        requireWorking();
        access.acquireUninterruptibly(ALL);
        try {
            for (boolean done = !Objects.equals(old, connection); !done; ) {
                disconnect();
                requireWorking();
                done = tryConnect();
            }
        } finally {
            access.release(ALL);
        }
    }

    private boolean tryConnect() {
        try {
            connectOnce();
            if (obstacle != null) {
                LOG.info("{}: requests continue", description);
                obstacle = null;
            }
            return true;
        } catch (IOException | InterruptedException | RuntimeException e) {
            if (failure.get() == null) {
                if (obstacle == null) {
                    LOG.info("{}: requests wait: {}", description, Loop.describe(e));
                }
                obstacle = Loop.describe(e);
                pause();
            }
            return false;
        }
    }

    /// Makes one attempt to connect. A subclass calls it only before [#connect].
    protected final void connectOnce() throws IOException, InterruptedException {
        try {
            establish();
            requireWorking();
            sizeBytes = Objects.requireNonNull(connection).size();
        } catch (IOException | InterruptedException | RuntimeException e) {
            disconnect();
            throw e;
        }
    }

    private void pause() {
        try {
            Time.sleep(RETRY_INTERVAL);
        } catch (InterruptedException _) {
            fail("a request was interrupted");
            Thread.currentThread().interrupt();
        }
    }

    /// Carries out a request, on as many connections as it takes.
    protected final void execute(Request request) throws BlockException {
        for (int errors = 0; ; ) {
            BlockException error;
            requireWorking();
            access.acquireUninterruptibly();
            BlockDevice used = connection;
            try {
                requireWorking();
                if (used == null) {
                    throw new BlockException(Kind.GONE, "it is not connected yet");
                }
                request.run(used);
                return;
            } catch (BlockException e) {
                error = e;
            } finally {
                access.release();
            }
            switch (error.kind()) {
                case GONE -> reconnect(used);
                case NO_SPACE -> pause();
                case READ_ONLY, DENIED -> fail(REVOKED);
                default -> {
                    if (error.kind() != Kind.IO || ++errors > retriesAfterError) {
                        throw error;
                    }
                    reconnect(used);
                }
            }
        }
    }

    @Override
    public final String description() {
        return description;
    }

    @Override
    public final long size() {
        return sizeBytes;
    }

    @Override
    public final long remeasure() {
        return sizeBytes;
    }

    @Override
    public final void resize(long bytes) throws BlockException {
        throw new BlockException(Kind.UNSUPPORTED, "resize the disk on its server instead");
    }

    @Override
    public final Capabilities capabilities() {
        return Capabilities.FULL;
    }

    @Override
    public final void read(long offset, ByteBuffer target) throws BlockException {
        execute(it -> it.read(offset, target.duplicate()));
        target.position(target.limit());
    }

    @Override
    public final List<Extent> extents(long offset, long length) throws BlockException {
        List<Extent> extents = new ArrayList<>();
        execute(it -> extents.addAll(it.extents(offset, length)));
        return extents;
    }

    @Override
    public final void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.UNMAP);
    }

    private void disconnect() {
        BlockDevice used = connection;
        try (BlockDevice last = used instanceof Gate gate ? gate.device() : used) {
            if (last instanceof Abortable remote) {
                remote.abort(new BlockException(Kind.GONE, "the connection was closed"));
            }
        } catch (BlockException e) {
            LOG.debug("{}: {}", description, e.getMessage());
        }
    }

    /// Disconnects without a flush.
    @Override
    public void close() {
        failure.compareAndSet(null, "it is being unmapped");
        checks.stop();
        disconnect();
    }
}
