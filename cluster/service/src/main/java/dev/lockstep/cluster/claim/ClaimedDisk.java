package dev.lockstep.cluster.claim;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.client.UnflushedWrites;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A claimed volume as its holder's kernel uses it. It outlives the host's service. Thread-safe.
///
/// Requests wait without a limit for the service, for a primary and for space. Before a new connection carries any,
/// the service confirms the claim and the volume's history, and unflushed writes that may be lost are read back. If
/// the kernel's caches may no longer match the volume, all requests fail from then on.
public final class ClaimedDisk implements BlockDevice, Resizable {
    public static final String REVOKED = "the volume was taken from this host";
    static final String WRITES_LOST = "the volume has lost writes";

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.mount");
    private static final Duration RETRY_INTERVAL = Duration.ofMillis(250);

    /// A history has a limited number of generations, so even an idle disk has to follow it.
    private static final Duration CHECK_INTERVAL = Duration.ofSeconds(5);

    /// Keeps the unflushed writes few enough to be verified, here and in the service.
    private static final long UNFLUSHED_BYTES_MAX = 64 << 20;

    private static final int BLOCK_BYTES = 4096;
    private static final int ALL = Integer.MAX_VALUE;

    private interface Request {
        void run(BlockDevice connection) throws BlockException;
    }

    private final String volume;
    private final String claim;
    private final Runnable safeGenerationChanged;
    private final Task.Work<VolumeClient> service;
    private final Network network;
    private final RemoteOptions export;
    private final Loop checks;
    private final UnflushedWrites unflushed = new UnflushedWrites(UnflushedWrites.Unverifiable.LOST);
    private final RangeLock writeOrder = new RangeLock();

    /// The bytes of all acknowledged writes that needed a flush, and of those that have had one.
    private final AtomicLong writtenBytes = new AtomicLong();

    private final AtomicLong flushedBytes = new AtomicLong();
    private final AtomicReference<@Nullable String> failure = new AtomicReference<>();

    /// A request or a check takes one permit, and a change of the connection takes all.
    private final Semaphore access = new Semaphore(ALL, true);

    private volatile @Nullable BlockDevice connection;
    private volatile long sizeBytes;

    /// Counts the connections. Guarded by `access`, like the fields after it.
    private long route;

    private @Nullable String generation;

    /// Whether the history has shown a loss of unflushed writes since they were last read back.
    private boolean suspect;

    /// The value of `writtenBytes` when the history last showed such a loss.
    private long suspectBytes;

    /// Whether the disk continues that of an earlier process, and has not connected yet.
    private boolean inherited;

    /// The latest generation that is known to have all writes of the earlier ones. It is also read without `access`.
    private volatile @Nullable String safeGeneration;

    /// Creates a disk that is not connected. The caller makes it known to [ClaimCalls#REVOKE], and then calls [#start].
    ///
    /// @param claim the claim's ID
    /// @param service connects to this host's service
    /// @param export this host's NBD socket
    /// @param safeGenerationChanged runs after each change of [#safeGeneration], on any thread
    public ClaimedDisk(
            String volume,
            String claim,
            Task.Work<VolumeClient> service,
            Network network,
            Address export,
            Runnable safeGenerationChanged) {
        this.volume = volume;
        this.claim = claim;
        this.safeGenerationChanged = safeGenerationChanged;
        this.service = service;
        this.network = network;
        this.export = RemoteOptions.of(new NbdUri(export, volume + ClientServer.RESERVED))
                .withWaitersRead();
        checks = new Loop(volume, this::checkPeriodically);
    }

    /// Confirms the claim with etcd, and connects.
    public void start() throws IOException, InterruptedException {
        begin();
        connect();
    }

    /// The service replies only after the last request of the volume's earlier clients has ended.
    private void begin() throws IOException, InterruptedException {
        try (VolumeClient client = service.run()) {
            if (!client.call(ClaimCalls.BEGIN, new VolumeCalls.Named(volume))
                    .id()
                    .equals(claim)) {
                fail(REVOKED);
            }
        }
    }

    /// Continues the disk of a process that has crashed. The caller may then send requests, and calls [#connect]
    /// instead of [#start]. The disk fails if an unflushed write of that process may be lost.
    ///
    /// @param earlier its last [#safeGeneration]
    /// @param bytes the size of its device
    public void inherit(String earlier, long bytes) {
        inherited = true;
        generation = earlier;
        safeGeneration = earlier;
        sizeBytes = bytes;
        // The first flush must reach the volume.
        writtenBytes.set(BLOCK_BYTES);
    }

    /// Waits until the disk is connected or has failed.
    public void connect() throws BlockException {
        reconnect(null);
        checks.start();
    }

    /// Returns what another process needs for [#inherit]; null if it must not continue this disk.
    public @Nullable String safeGeneration() {
        return failure.get() == null ? safeGeneration : null;
    }

    /// Takes the volume's present size, which only a new connection shows.
    public void updateSize() throws BlockException {
        reconnect(connection);
    }

    /// Returns why all requests fail; null if they do not.
    public @Nullable String failure() {
        return failure.get();
    }

    /// Fails the waiting requests and all later ones.
    public void fail(String reason) {
        if (failure.compareAndSet(null, reason)) {
            LOG.warn("{}: all requests fail, because {}", description(), reason);
            safeGenerationChanged.run();
        }
        close();
    }

    private void requireWorking() throws BlockException {
        if (failure.get() != null) {
            throw new BlockException(Kind.IO, "%s: %s".formatted(description(), failure.get()));
        }
    }

    private ClaimCalls.Verdict check() throws IOException, InterruptedException {
        try (VolumeClient client = service.run()) {
            ClaimCalls.Verdict verdict = client.call(ClaimCalls.CHECK, new ClaimCalls.Check(volume, claim, generation));
            if (verdict.failure() != null) {
                fail(verdict.failure());
            }
            requireWorking();
            suspect |= verdict.suspect();
            suspectBytes = verdict.suspect() ? writtenBytes.get() : suspectBytes;
            generation = verdict.generation() == null ? generation : verdict.generation();
            // A flush that has succeeded proves that the writes before it have survived.
            if (flushedBytes.get() >= suspectBytes && !Objects.equals(generation, safeGeneration)) {
                safeGeneration = generation;
                safeGenerationChanged.run();
            }
            return verdict;
        }
    }

    private Duration checkPeriodically() throws IOException, InterruptedException {
        access.acquire();
        BlockDevice used = connection;
        try {
            if (check().generation() != null) {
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
            if (inherited) {
                // The service forgets the losses that it has recorded when a device begins.
                ClaimCalls.Verdict _ = check();
                begin();
            }
            ClaimCalls.Verdict _ = check();
            BlockDevice fresh = network.open(export);
            connection = fresh;
            route++;
            requireWorking();
            // A flush succeeds only after the primary's history shows every loss.
            fresh.flush();
            // If another process than the one behind the connection replies, the connection is dead.
            if (check().generation() == null) {
                throw new IOException("the connection has ended");
            }
            if (fresh.size() < sizeBytes || (suspect && !hasUnflushedWrites(fresh))) {
                fail(WRITES_LOST);
                return false;
            }
            suspect = false;
            inherited = false;
            sizeBytes = fresh.size();
            return true;
        } catch (IOException | InterruptedException | RuntimeException e) {
            LOG.debug("{}: cannot connect: {}", description(), e.getMessage());
            disconnect();
            pause();
            return false;
        }
    }

    /// A write that cannot be read counts as lost, and so do the unknown ones of an earlier process.
    private boolean hasUnflushedWrites(BlockDevice fresh) throws BlockException {
        if (inherited) {
            return false;
        }
        unflushed.suspect(route);
        try {
            return unflushed.verify(fresh::read, route);
        } catch (BlockException e) {
            if (e.kind() == Kind.GONE) {
                throw e;
            }
            return false;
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

    private void execute(Request request) throws BlockException {
        while (true) {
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
                default -> throw error;
            }
        }
    }

    @Override
    public String description() {
        return "volume " + volume;
    }

    @Override
    public long size() {
        return sizeBytes;
    }

    @Override
    public long remeasure() {
        return sizeBytes;
    }

    @Override
    public void resize(long bytes) throws BlockException {
        throw new BlockException(Kind.UNSUPPORTED, "run `lockstep volume resize` instead");
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        execute(it -> it.read(offset, target.duplicate()));
        target.position(target.limit());
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        List<Extent> extents = new ArrayList<>();
        execute(it -> extents.addAll(it.extents(offset, length)));
        return extents;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        UnflushedWrites.Write write =
                new UnflushedWrites.Write(offset, source.remaining(), source, flags.contains(WriteFlag.FUA));
        try (var _ = writeOrder.exclusive(offset, write.length())) {
            if (unflushed.needsFlushBefore(write)) {
                flush();
            }
            execute(it -> {
                int[] checksums = unflushed.begin(write);
                it.write(offset, source.duplicate(), flags);
                boolean _ = unflushed.complete(write, checksums, route);
            });
            if (!write.durable()
                    && writtenBytes.addAndGet(Math.max(BLOCK_BYTES, write.length())) - flushedBytes.get()
                            > UNFLUSHED_BYTES_MAX) {
                flush();
            }
        }
        source.position(source.limit());
    }

    /// The range may be too long to be verified, so the request is durable, and follows a flush of what it replaces.
    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        Set<WriteFlag> durable = EnumSet.of(WriteFlag.FUA);
        durable.addAll(flags);
        try (var _ = writeOrder.exclusive(offset, length)) {
            flush();
            execute(it -> it.zero(offset, length, durable));
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.UNMAP);
    }

    @Override
    public void flush() throws BlockException {
        requireWorking();
        long written = writtenBytes.get();
        if (written > flushedBytes.get()) {
            execute(it -> {
                long covered = unflushed.beginFlush();
                it.flush();
                boolean _ = unflushed.completeFlush(covered, route);
            });
            flushedBytes.accumulateAndGet(written, Math::max);
        }
    }

    private void disconnect() {
        try (BlockDevice last = connection) {
            if (last instanceof Abortable remote) {
                remote.abort(new BlockException(Kind.GONE, "the connection was closed"));
            }
        } catch (BlockException e) {
            LOG.debug("{}: {}", description(), e.getMessage());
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
