package dev.lockstep.colo.tracking;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.Units;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.intent.WriteIntentBitmap;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.colo.disk.IoGuard;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.Nonce;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.BitSet;
import java.util.Optional;
import java.util.UUID;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The [WriteIntentBitmap] of a pair, in the state machine's terms. Its baseline is the generation in
/// which the peer was last in sync.
///
/// Its note begins with a label (8 bytes, big-endian), which grows with each run and each clean stop. The state file
/// repeats the label, so that an older bitmap is recognised.
public final class PairIntentLog implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final Path file;
    private final WriteIntentBitmap log;
    private final IoGuard guard;
    private long label;

    /// Takes ownership of an open log. Its file is deleted on closing if it has no baseline.
    public PairIntentLog(Path file, WriteIntentFile log, IoGuard guard, long diskBytes) {
        this.guard = guard;
        this.file = file;
        this.log = new WriteIntentBitmap(file, log, diskBytes, PairIntentLog::warn);
    }

    /// Opens or creates the bitmap of a disk. Returns null if the file cannot be written.
    ///
    /// @param reached the label in the state file. A bitmap with a lower one loses its baseline
    /// @throws IOException if the file is not a bitmap, is locked, or is unusable and cannot be deleted
    public static @Nullable PairIntentLog open(Path file, long reached, IoGuard guard, long diskBytes, long... starts)
            throws IOException {
        try {
            PairIntentLog opened =
                    new PairIntentLog(file, WriteIntentFile.open(file, diskBytes, starts), guard, diskBytes);
            try {
                opened.checkLabel(reached);
            } catch (BlockException e) {
                opened.log.close();
                throw e;
            }
            return opened;
        } catch (BlockException e) {
            if (e.kind() == Kind.INVALID || FileErrors.isLockConflict(e)) {
                throw e;
            }
            // A file that returned after a power failure would be trusted, and would lack the writes from now on.
            if (Files.deleteIfExists(file)) {
                DirectorySync.parentOf(file);
            }
            warn(e);
            return null;
        }
    }

    private void checkLabel(long reached) throws BlockException {
        label = log.readNote().getLong(0);
        if (label < reached && lastSyncedGeneration().isPresent()) {
            LOG.warn("{} is older than its state file, so the next resync compares the whole disk", file);
            log.rebase(WriteIntentFile.NOTHING);
        }
    }

    /// Durably gives the bitmap a label above its own and the given one, and returns it. One thread at a time calls it.
    long advanceLabel(long reached) throws BlockException {
        label = Math.max(label, reached) + 1;
        if (!log.isDisabled()) {
            log.storeNote(ByteBuffer.allocate(Units.SECTOR_BYTES).putLong(0, label));
        }
        return label;
    }

    private static void warn(BlockException cause) {
        LOG.warn(
                "the write-intent bitmap is disabled, so a crash of this node requires a full resync: {}",
                cause.getMessage());
    }

    /// Returns the generation in which the peer was last in sync, if the marks cover all changes since.
    Optional<Nonce> lastSyncedGeneration() {
        UUID known = log.baseline();
        return known.equals(WriteIntentFile.NOTHING)
                ? Optional.empty()
                : Optional.of(new Nonce(known.getMostSignificantBits(), known.getLeastSignificantBits()));
    }

    /// Returns the baseline generation together with the marked regions.
    Optional<Diverged> diverged() {
        return lastSyncedGeneration().map(generation -> new Diverged(generation, marked(0, log.regions())));
    }

    /// Returns the marked regions from `from` to before `to`.
    BitSet marked(long from, long to) {
        BitSet marked = new BitSet();
        for (long at = log.nextMarked(from, to), end; at < to; at = log.nextMarked(end, to)) {
            end = log.nextUnmarked(at + 1, to);
            marked.set(Math.toIntExact(at), Math.toIntExact(end));
        }
        return marked;
    }

    /// Returns the number of marked regions.
    long markedRegions() {
        return log.markedRegions();
    }

    /// Returns the marked regions from `from` to before `to` that have not been written since the previous call for
    /// them. Bit 0 is the region `from`.
    BitSet idleRegions(long from, long to) {
        return log.idleRegions(from, to);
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

    /// Sets or removes the baseline. Must not run concurrently with [#clear].
    ///
    /// @param marksAll whether the peer may differ outside the marks. A first baseline always marks every region
    /// @return whether a new baseline was set
    boolean rebase(Optional<Nonce> lastSyncedGeneration, boolean marksAll) throws BlockException {
        if (log.isDisabled() || lastSyncedGeneration.equals(lastSyncedGeneration())) {
            return false;
        }
        Optional<UUID> next = lastSyncedGeneration.map(it -> new UUID(it.high(), it.low()));
        if (next.isEmpty()) {
            log.disown();
        } else if (marksAll || lastSyncedGeneration().isEmpty()) {
            log.rebase(next.get());
        } else {
            log.moveBaseline(next.get());
        }
        return lastSyncedGeneration.isPresent() && !log.isDisabled();
    }

    /// Clears the marks of the regions from `from` to before `to`, which are in sync. No write to them may be in
    /// progress.
    void clear(long from, long to) {
        if (!log.isDisabled()) {
            log.clear(from, to);
        }
    }

    /// Stores the cleared marks.
    void flush() throws BlockException {
        guard.run("write-intent bitmap " + file, log::flush);
    }

    /// Calls [WriteIntentBitmap#storeAgain].
    void storeAgain() throws BlockException {
        log.storeAgain();
    }

    /// Closes the bitmap, and deletes its file if it has no baseline. A link stays.
    @Override
    public void close() throws IOException {
        boolean hasBaseline = lastSyncedGeneration().isPresent();
        log.close();
        if (!hasBaseline && !Files.isSymbolicLink(file)) {
            Files.deleteIfExists(file);
        }
    }
}
