package dev.lockstep.cluster.mount;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.claim.WaitingDisk;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteExport;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.client.RemoteServer;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.concurrent.locks.ReentrantReadWriteLock;
import org.jspecify.annotations.Nullable;

/// A writable NBD export as the kernel uses it: a quorum, a pair, or the disk of any server. Thread-safe.
///
/// NBD does not show what has happened between two connections, so each new one is checked against a [WriteLog], and
/// receives the unflushed writes again.
public final class ExportDisk extends WaitingDisk {
    static final String CHANGED = "the export is another disk, has lost flushed writes, or has had another writer";

    /// A quorum or a pair fails a request that has waited for its primary too long, and all those of a connection whose
    /// unflushed writes it has lost. A new connection waits again, and restores the writes.
    private static final int RETRIES_AFTER_ERROR = 2;

    /// Allows for the server to notice that the previous writer has left.
    private static final Duration BUSY_TIMEOUT = Duration.ofSeconds(3);

    private static final Duration BUSY_POLL_INTERVAL = Duration.ofMillis(250);

    private final WriteLog log;
    private final Runnable grown;
    private final RangeLock writeOrder = new RangeLock();

    /// Writes and flushes share it, and a compaction of the log excludes them.
    private final ReadWriteLock compaction = new ReentrantReadWriteLock(true);

    /// FUA writes share it, and a flush holds it alone. It is taken last, and for one attempt.
    private final ReadWriteLock syncOrder = new ReentrantReadWriteLock(true);

    /// The last connection on which a flush or a FUA write has failed.
    private volatile @Nullable BlockDevice failedSync;

    /// The export of the next connection.
    private volatile NbdUri uri;

    private volatile @Nullable RemoteDevice remote;

    /// Creates a disk that is not connected. The caller then calls [#start] or [#inherit].
    ///
    /// @param failed runs when the disk has failed, on any thread
    /// @param grown runs when the export has grown, and must not block
    ExportDisk(String description, NbdUri uri, Path logFile, Runnable failed, Runnable grown) throws IOException {
        super(description, RETRIES_AFTER_ERROR, failed);
        this.uri = uri;
        this.grown = grown;
        log = new WriteLog(logFile);
    }

    /// Describes an export without opening it, so a server that ends with its first client keeps running.
    public static RemoteExport describe(NbdUri uri) throws BlockException {
        try (RemoteServer server =
                RemoteServer.connect(RemoteOptions.of(uri).withDeadlines(Call.TIMEOUT, Call.TIMEOUT))) {
            return server.describe(uri.export());
        }
    }

    /// Connects, or fails if the export is not available now.
    ///
    /// @param first the export of the first connection
    void start(NbdUri first) throws IOException, InterruptedException {
        NbdUri later = uri;
        uri = first;
        for (Deadline deadline = Deadline.after(BUSY_TIMEOUT); !connectUnlessBusy(); ) {
            if (!deadline.pause(BUSY_POLL_INTERVAL)) {
                throw new IOException("it is mounted on another host, or another program writes to it;"
                        + " end that use, or pass --force to take it from another host");
            }
        }
        uri = later;
        ByteBuffer firstBlock = ByteBuffer.allocate((int) Math.min(size(), WriteLog.BLOCK_BYTES));
        read(0, firstBlock.duplicate());
        log.expect(0, firstBlock);
        connect();
    }

    private boolean connectUnlessBusy() throws IOException, InterruptedException {
        try {
            connectOnce();
            return true;
        } catch (BlockException e) {
            if (e.kind() == BlockException.Kind.READ_ONLY) {
                return false;
            }
            throw e;
        }
    }

    /// Continues the disk and the log of a process that has crashed. The caller then calls [#connect].
    ///
    /// @param bytes the size of its device
    void inherit(long bytes) {
        assumeSize(bytes);
    }

    /// Returns the export that the disk has reached, under the name that the server gives it; null before that.
    @Nullable
    ExportIdentity identity() {
        RemoteDevice last = remote;
        if (last == null) {
            return null;
        }
        ExportIdentity reached = last.exportIdentity();
        return new ExportIdentity(reached.server(), last.export().name(), reached.tlsName());
    }

    @Override
    protected void establish() throws BlockException {
        // The time-out ends a handshake that a server leaves waiting.
        RemoteDevice fresh = RemoteDevice.open(
                RemoteOptions.of(uri).withOpenTimeout(Call.TIMEOUT).withWaitersRead());
        remote = fresh;
        Gate connection = new Gate(fresh);
        adopt(connection);
        if (fresh.capabilities().readOnly()) {
            throw new BlockException(BlockException.Kind.IO, "the export is read-only; export it writable");
        }
        boolean isFirst = size() == 0;
        try {
            // A quorum or a pair replies when it has a primary, and this mount owns the volume.
            connection.flush();
            if (fresh.size() < size() || !log.matches(connection)) {
                fail(CHANGED);
                return;
            }
            log.replay(connection);
            // A write that was sent with FUA has been replayed without.
            connection.flush();
        } catch (BlockException e) {
            if (e.kind() == BlockException.Kind.READ_ONLY && !isFirst) {
                fail(REVOKED);
            }
            throw e;
        }
        if (!isFirst && fresh.size() > size()) {
            grown.run();
        }
    }

    /// A request shows even an idle disk that its connection has ended, or that another host has taken the volume.
    @Override
    protected boolean isCurrent(BlockDevice connection) {
        RemoteDevice used = Objects.requireNonNull(remote);
        try {
            var _ = connection.extents(0, Math.min(size(), SECTOR_BYTES));
        } catch (BlockException _) {
            return false;
        }
        // Any other server may leave a second client waiting.
        return used.failure() == null && !(used.export().has(NbdProtocol.FLAG_CAN_MULTI_CONN) && hasGrown());
    }

    private boolean hasGrown() {
        try {
            return describe(uri).size() > size();
        } catch (BlockException _) {
            // The next check asks again.
            return false;
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        for (long at = offset; source.hasRemaining(); ) {
            long start = at;
            ByteBuffer part = source.slice(source.position(), Math.min(source.remaining(), WriteLog.WRITE_BYTES_MAX));
            change(start, part.remaining(), part, flags, it -> it.write(start, part.duplicate(), flags));
            source.position(source.position() + part.remaining());
            at += part.remaining();
        }
    }

    /// The log would repeat even a request that the server has rejected as slow.
    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.FAST)) {
            throw BlockException.at(BlockException.Kind.UNSUPPORTED, this, "zero", offset, length, "it may be slow");
        }
        change(offset, length, null, flags, it -> it.zero(offset, length, flags));
    }

    private void change(long offset, long length, @Nullable ByteBuffer data, Set<WriteFlag> flags, Request request)
            throws BlockException {
        Request write = flags.contains(WriteFlag.FUA) ? syncing(syncOrder.readLock(), request) : request;
        while (!tryChange(offset, length, data, flags, write)) {
            compactLog();
        }
        // Only a flushed block is compared, and an idle file system may have written nothing but its superblock.
        if (offset < WriteLog.BLOCK_BYTES) {
            compactLog();
        }
    }

    /// Logs a write before it sends it, so that the log knows every range whose content is in doubt. Returns false if
    /// the log is full.
    private boolean tryChange(
            long offset, long length, @Nullable ByteBuffer data, Set<WriteFlag> flags, Request request)
            throws BlockException {
        AtomicReference<WriteLog.@Nullable Entry> logged = new AtomicReference<>();
        compaction.readLock().lock();
        try (var _ = writeOrder.exclusive(offset, length)) {
            send(it -> {
                // A write that waits for a connection is not logged yet, so its range can still be compared.
                if (logged.get() == null) {
                    logged.set(log.append(offset, length, data, flags));
                }
                if (logged.get() != null) {
                    request.run(it);
                }
            });
            WriteLog.Entry entry = logged.get();
            if (entry != null) {
                entry.isAcknowledged = true;
            }
            return entry != null;
        } finally {
            compaction.readLock().unlock();
        }
    }

    private void compactLog() throws BlockException {
        compaction.writeLock().lock();
        try {
            execute(syncing(syncOrder.writeLock(), log::compact));
        } finally {
            compaction.writeLock().unlock();
        }
    }

    /// Moves all syncs to a new connection after one has failed. It first receives the unflushed writes.
    ///
    /// Linux drops the cached pages that it could not write, and reports that to only one sync. A concurrent or
    /// later flush would succeed without those pages, and the log would no longer replay them.
    ///
    /// @param order a lock of [#syncOrder]
    private Request syncing(Lock order, Request request) {
        return it -> {
            order.lock();
            try {
                if (it.equals(failedSync)) {
                    throw new BlockException(BlockException.Kind.GONE, "an earlier sync has failed");
                }
                request.run(it);
            } catch (BlockException e) {
                failedSync = it;
                throw e;
            } finally {
                order.unlock();
            }
        };
    }

    /// The log cannot take a write back, and no flush could cover it.
    private void send(Request write) throws BlockException {
        try {
            execute(write);
        } catch (BlockException e) {
            fail("a write has failed (%s)".formatted(e.getMessage()));
            throw e;
        }
    }

    /// A disk without unflushed writes does not wait for its server, which it may never have reached.
    @Override
    public void flush() throws BlockException {
        requireWorking();
        if (log.isFlushed()) {
            return;
        }
        compaction.readLock().lock();
        try {
            execute(syncing(syncOrder.writeLock(), log::flush));
        } finally {
            compaction.readLock().unlock();
        }
    }

    /// Disconnects without a flush. A working disk does so cleanly, which ends its binding in a quorum or a pair.
    @Override
    public void close() {
        RemoteDevice last = remote;
        if (last != null && failure() == null) {
            last.close();
        }
        super.close();
        Closer.closeQuietly(log);
    }
}
