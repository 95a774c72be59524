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
final class CrashLog implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final Path file;
    private final WriteIntentBitmap log;

    /// The log of a disk in a file, which is removed when it says nothing.
    CrashLog(Path file, RegionLog log, long diskBytes) {
        this.file = file;
        this.log = new WriteIntentBitmap(file, log, diskBytes, CrashLog::warn);
    }

    /// Opens the log of a disk, or begins one. Null if there is no room for it.
    ///
    /// @throws IOException also if the file is something else, or cannot be removed: it might be
    ///     believed later
    static @Nullable CrashLog open(Path file, long diskBytes, long... starts) throws IOException {
        try {
            return new CrashLog(file, RegionLog.open(file, diskBytes, starts), diskBytes);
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
        LOG.warn("after a crash of this side everything is copied: {}", cause.getMessage());
    }

    /// The generation in which the peer was whole, if what it may lack since then is marked.
    Optional<Nonce> wholeIn() {
        UUID known = log.baseline();
        return known.equals(RegionLog.NOTHING)
                ? Optional.empty()
                : Optional.of(new Nonce(known.getMostSignificantBits(), known.getLeastSignificantBits()));
    }

    /// The same with what is marked.
    Optional<Diverged> diverged() {
        BitSet marked = new BitSet();
        for (long region = log.nextMarked(0); region < log.regions(); region = log.nextMarked(region + 1)) {
            marked.set(Math.toIntExact(region));
        }
        return wholeIn().map(generation -> new Diverged(generation, marked));
    }

    /// Adds every cluster of a marked region.
    void addTo(ClusterBitmap lacking) {
        log.addMarkedTo(lacking, Lacking.CLUSTER_BYTES);
    }

    /// Marks a range that is about to be written to, if that needs no waiting.
    boolean markNow(long offset, long length) {
        return log.markNow(offset, length);
    }

    /// The same. On return it is on stable storage.
    void mark(long offset, long length) throws BlockException {
        log.mark(offset, length);
    }

    /// Has the log speak of a peer that was whole in another generation, or of none. Whoever calls
    /// this and [#tidy] takes turns.
    ///
    /// @return whether it spoke of something else, so that everything is marked now
    boolean follow(Optional<Nonce> wholeIn) throws BlockException {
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

    /// Clears marks.
    ///
    /// @param all also those where the guest has written since this was called last
    /// @param hold keeps everybody from writing to a region that the peer has; null if it may lack
    ///     something there
    void tidy(boolean all, LongFunction<RangeLock.@Nullable Hold> hold) throws BlockException {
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

    /// A log that says nothing is removed.
    @Override
    public void close() throws IOException {
        boolean speaks = wholeIn().isPresent();
        log.close();
        if (!speaks) {
            Files.deleteIfExists(file);
        }
    }
}
