package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.RegionLog;
import dev.lockstep.block.bitmap.WriteIntentBitmap;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.Nonce;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.BitSet;
import java.util.Optional;
import java.util.UUID;
import java.util.function.LongFunction;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The [WriteIntentBitmap] of a pair, in the state machine's terms. Its baseline is the generation in
/// which the peer was last in sync.
final class PairIntentLog implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final Path file;
    private final WriteIntentBitmap log;
    private final IoGuard guard;

    /// Takes ownership of an open log. Its file is deleted on closing if it has no baseline.
    PairIntentLog(Path file, RegionLog log, IoGuard guard, long diskBytes) {
        this.guard = guard;
        this.file = file;
        this.log = new WriteIntentBitmap(file, log, diskBytes, PairIntentLog::warn);
    }

    /// Opens or creates the bitmap of a disk. Returns null if the file cannot be written.
    ///
    /// @throws IOException if the file is not a bitmap, or if it is unusable and cannot be deleted
    static @Nullable PairIntentLog open(Path file, IoGuard guard, long diskBytes, long... starts) throws IOException {
        try {
            return new PairIntentLog(file, RegionLog.open(file, diskBytes, starts), guard, diskBytes);
        } catch (BlockException e) {
            if (e.kind() == Kind.INVALID) {
                throw e;
            }
            Files.deleteIfExists(file);
            warn(e);
            return null;
        }
    }

    private static void warn(BlockException cause) {
        LOG.warn(
                "the write-intent bitmap is disabled, so a crash of this node requires a full resync: {}",
                cause.getMessage());
    }

    /// Returns the generation in which the peer was last in sync, if the marks cover all changes since.
    Optional<Nonce> wholeIn() {
        UUID known = log.baseline();
        return known.equals(RegionLog.NOTHING)
                ? Optional.empty()
                : Optional.of(new Nonce(known.getMostSignificantBits(), known.getLeastSignificantBits()));
    }

    /// Returns the baseline generation together with the marked regions.
    Optional<Diverged> diverged() {
        BitSet marked = new BitSet();
        for (long region = log.nextMarked(0); region < log.regions(); region = log.nextMarked(region + 1)) {
            marked.set(Math.toIntExact(region));
        }
        return wholeIn().map(generation -> new Diverged(generation, marked));
    }

    /// Adds every cluster of a marked region.
    void addTo(ClusterBitmap lacking) {
        log.addMarkedTo(lacking, OutOfSyncTracker.CLUSTER_BYTES);
    }

    /// Marks a range that is about to be written to, if that needs no waiting.
    boolean markNow(long offset, long length) {
        return log.markNow(offset, length);
    }

    /// Durably marks a range that is about to be written.
    void mark(long offset, long length) throws BlockException {
        if (!log.markNow(offset, length)) {
            guard.run("write-intent bitmap " + file, () -> log.mark(offset, length));
        }
    }

    /// Sets or removes the baseline. Must not run concurrently with [#clearMarks].
    ///
    /// @return whether a new baseline was set, which marks every region
    boolean rebase(Optional<Nonce> wholeIn) throws BlockException {
        if (log.isDisabled() || wholeIn.equals(wholeIn())) {
            return false;
        }
        if (wholeIn.isEmpty()) {
            log.disown();
        } else {
            log.rebase(new UUID(wholeIn.get().high(), wholeIn.get().low()));
        }
        return wholeIn.isPresent() && !log.isDisabled();
    }

    /// Clears the marks of regions that are in sync.
    ///
    /// @param all whether to include regions written since the previous call
    /// @param hold locks a region against writes; returns null if it may be out of sync
    void clearMarks(boolean all, LongFunction<RangeLock.@Nullable Hold> hold) throws BlockException {
        if (log.isDisabled()) {
            return;
        }
        for (long region = log.nextMarked(0); region < log.regions(); region = log.nextMarked(region + 1)) {
            if (log.isIdle(region) || all) {
                try (var held = hold.apply(region)) {
                    if (held != null) {
                        log.clear(region);
                    }
                }
            }
        }
        log.flush();
    }

    /// Closes the bitmap, and deletes its file if it has no baseline.
    @Override
    public void close() throws IOException {
        boolean hasBaseline = wholeIn().isPresent();
        log.close();
        if (!hasBaseline) {
            Files.deleteIfExists(file);
        }
    }
}
