package dev.lockstep.cluster.claim;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.client.UnflushedWrites;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.EnumSet;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// A claimed volume as its holder's kernel uses it. It outlives the host's service. Thread-safe.
///
/// Before a new connection carries requests, the service confirms the claim and the volume's history, and unflushed
/// writes that may be lost are read back.
public final class ClaimedDisk extends WaitingDisk {
    static final String WRITES_LOST = "the volume has lost writes";

    /// Keeps the unflushed writes few enough to be verified, here and in the service.
    private static final long UNFLUSHED_BYTES_MAX = 64 << 20;

    private static final int BLOCK_BYTES = 4096;

    private final String volume;
    private final String claim;
    private final Runnable safeGenerationChanged;
    private final Task.Work<VolumeClient> service;
    private final Network network;
    private final RemoteOptions export;
    private final UnflushedWrites unflushed = new UnflushedWrites(UnflushedWrites.Unverifiable.LOST);
    private final RangeLock writeOrder = new RangeLock();

    /// The bytes of all acknowledged writes that needed a flush, and of those that have had one.
    private final AtomicLong writtenBytes = new AtomicLong();

    private final AtomicLong flushedBytes = new AtomicLong();

    /// Counts the connections. Only a check or a change of the connection changes it and the fields after it.
    private long route;

    private @Nullable String generation;

    /// Whether the history has shown a loss of unflushed writes since they were last read back.
    private boolean suspect;

    /// The value of `writtenBytes` when the history last showed such a loss.
    private long suspectBytes;

    /// Whether the disk continues that of an earlier process, and has not connected yet.
    private boolean inherited;

    /// The latest generation that is known to have all writes of the earlier ones. Any thread reads it.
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
        super("volume " + volume, /* retriesAfterError= */ 0, safeGenerationChanged);
        this.volume = volume;
        this.claim = claim;
        this.safeGenerationChanged = safeGenerationChanged;
        this.service = service;
        this.network = network;
        this.export = RemoteOptions.of(new NbdUri(export, volume + ClientServer.RESERVED))
                .withWaitersRead();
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
        assumeSize(bytes);
        // The first flush must reach the volume.
        writtenBytes.set(BLOCK_BYTES);
    }

    /// Returns what another process needs for [#inherit]; null if it must not continue this disk.
    public @Nullable String safeGeneration() {
        return failure() == null ? safeGeneration : null;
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

    /// A history has a limited number of generations, so even an idle disk has to follow it.
    @Override
    protected boolean isCurrent(BlockDevice connection) throws IOException, InterruptedException {
        return check().generation() != null;
    }

    @Override
    protected void establish() throws IOException, InterruptedException {
        if (inherited) {
            // The service forgets the losses that it has recorded when a device begins.
            ClaimCalls.Verdict _ = check();
            begin();
        }
        ClaimCalls.Verdict _ = check();
        BlockDevice fresh = network.open(export);
        route++;
        adopt(fresh);
        // A flush succeeds only after the primary's history shows every loss.
        fresh.flush();
        // If another process than the one behind the connection replies, the connection is dead.
        if (check().generation() == null) {
            throw new IOException("the connection has ended");
        }
        if (fresh.size() < size() || (suspect && !hasUnflushedWrites(fresh))) {
            fail(WRITES_LOST);
            return;
        }
        suspect = false;
        inherited = false;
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
}
