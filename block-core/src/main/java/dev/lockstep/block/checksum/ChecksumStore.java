package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.block.checksum.SectorSeals.SECTOR_BLOCKS;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.checksum.BlockLedger.Trust;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Keeps an image's checksums and its [BlockLedger] valid across crashes and failed syncs. Thread-safe.
final class ChecksumStore {
    /// How many bytes of zeroes an empty image may report as data. `img create` allocates the first block, and Linux
    /// reports the cached pages of a preallocated file.
    private static final int EMPTY_ALLOCATED_BYTES_MAX = 1 << 20;

    final BlockLedger ledger = new BlockLedger();
    final ChecksumFile checksums;
    final FailedWrite failedWrite;

    private final BlockDevice image;
    private final HostFile file;

    /// Null if the bad blocks have no copy. Guarded by `syncing`.
    private final @Nullable BadBlockFile copy;

    /// Held during a sync.
    private final Semaphore syncing = new Semaphore(1);

    /// The header in the file; null if there is none.
    private volatile @Nullable ChecksumHeader stored;

    /// Whether both copies of the header are known to equal `stored`. Guarded by `syncing`.
    private boolean isStored;

    private volatile long storedChanges;
    private volatile long storedUrgentChanges;

    /// Null until the write-intent bitmap is open.
    private volatile @Nullable Supplier<List<Extent>> marks;

    /// Whether the file had a header when it was opened.
    final boolean hadHeader;

    private final boolean hasCrashed;
    private volatile boolean flushFailed;

    /// The size of the image that the checksums describe.
    private volatile long imageBytes;

    volatile long label;
    volatile boolean writesUnmarked;

    ChecksumStore(BlockDevice image, HostFile file, @Nullable BadBlockFile copy, ChecksumCache cache)
            throws BlockException {
        this.image = image;
        this.file = file;
        this.copy = copy;
        failedWrite = new FailedWrite(image);
        checksums = new ChecksumFile(
                file,
                ChecksumHeader.BYTES,
                cache,
                (first, end, _) -> ledger.loseChecksums(first, Math.min(end, blocks())));
        checksums.seals.mayBeTorn = sector -> ledger.nextUnproven(sector * SECTOR_BLOCKS) / SECTOR_BLOCKS == sector;
        ChecksumHeader header = ChecksumHeader.read(file).orElse(null);
        stored = header;
        imageBytes = image.size();
        hadHeader = header != null;
        hasCrashed = header != null && header.isOpen();
        boolean isComplete = header != null && header.imageBytes() == imageBytes && checksums.covers(blocks());
        if (header != null) {
            label = header.label();
            ledger.setTrust(hasCrashed ? Trust.NONE : header.trust());
            load(header);
            if (!isComplete) {
                ledger.loseChecksums(0, blocks());
                // The file must not look complete before that is recorded.
                new ChecksumHeader(
                                imageBytes,
                                label,
                                serial(),
                                hasCrashed,
                                false,
                                false,
                                Trust.NONE,
                                ledger.save(),
                                ledger.wrongData())
                        .write(file);
            } else if (hasCrashed && header.writesUnmarked()) {
                // No resync compares what is not marked.
                ledger.add(Entry.UNCHECKED, 0, blocks());
            }
            ledger.forget(blocks(), Long.MAX_VALUE);
        } else {
            loadCopy();
            ledger.loseChecksums(0, blocks());
        }
        checksums.grow(blocks());
        checksums.seals.open(blocks(), isComplete && header != null && header.hasSeals());
        if (header == null) {
            invalidate(0);
        }
    }

    private void load(ChecksumHeader header) {
        ledger.load(header.entries());
        header.wrongData().forEach(ledger::noteWrongData);
    }

    /// Adds the bad blocks that their copy lists. No sync has run yet.
    void loadCopy() throws BlockException {
        if (copy != null) {
            copy.read().ifPresent(this::load);
            ledger.forget(blocks(), Long.MAX_VALUE);
        }
    }

    /// Returns the serial number of the header in the file.
    long serial() {
        ChecksumHeader header = stored;
        return header == null ? 0 : header.serial();
    }

    long blocks() {
        return Math.ceilDiv(image.size(), BLOCK_BYTES);
    }

    /// Forgets all but the lost blocks from an offset on. If that part is empty, it is checked at once.
    void invalidate(long offset) throws BlockException {
        long next = Math.ceilDiv(offset, BLOCK_BYTES);
        Stream.of(Entry.values())
                .filter(entry -> entry != Entry.LOST)
                .forEach(entry -> ledger.remove(entry, next, Long.MAX_VALUE));
        checksums.grow(blocks());
        checksums.zero(next, blocks());
        if (hasData(offset)) {
            ledger.addUnconfirmed(Entry.UNCHECKED, offset / BLOCK_BYTES, blocks());
        }
        imageBytes = image.size();
    }

    private boolean hasData(long offset) {
        try {
            List<Extent> allocated = new ArrayList<>();
            long allocatedBytes = 0;
            for (long at = offset; at < image.size(); ) {
                Extent extent = ExtentLimit.first(image, at, image.size() - at);
                if (extent.kind() == Extent.Kind.DATA) {
                    allocated.add(extent);
                    allocatedBytes += extent.length();
                }
                if (allocatedBytes > EMPTY_ALLOCATED_BYTES_MAX) {
                    return true;
                }
                at = extent.end();
            }
            // The reads come last, because their read-ahead would extend the extents.
            for (Extent extent : allocated) {
                ByteBuffer data = ByteBuffer.allocate((int) extent.length());
                image.read(extent.offset(), data);
                if (!Zeroes.fill(data.flip())) {
                    return true;
                }
            }
            return false;
        } catch (BlockException _) {
            // The request that meets the error reports it.
            return true;
        }
    }

    void useMarks(Supplier<List<Extent>> marked) {
        boolean isFirst = marks == null;
        marks = marked;
        if (isFirst && hasCrashed) {
            distrustRecentWrites(Entry.UNSETTLED, false);
        }
    }

    private void distrustRecentWrites(Entry entry, boolean everywhere) {
        ledger.setTrust(Trust.NONE);
        Supplier<List<Extent>> marked = marks;
        if (everywhere || marked == null) {
            ledger.add(entry, 0, blocks());
            return;
        }
        for (Extent range : marked.get()) {
            ledger.add(entry, range.offset() / BLOCK_BYTES, Math.min(blocks(), Math.ceilDiv(range.end(), BLOCK_BYTES)));
        }
    }

    /// Whether the image's last flush has failed, so that its read errors say nothing about single blocks.
    boolean hasFlushFailed() {
        return flushFailed;
    }

    /// Flushes the image, and writes its checksums to their file, so that they outlast the process. They are synced
    /// only if a fault has ended, or a block has been lost.
    void flush() throws BlockException {
        flushImage();
        if (ledger.urgentChanges() != storedUrgentChanges) {
            // A full file system must not fail the flush. The header has its space.
            checksums.evictDirtyPages();
            sync(true);
            return;
        }
        try {
            checksums.writeDirtyPages();
        } catch (BlockException _) {
            // The data is durable. The pages stay in memory, and the next write-back or sync reports the failure.
        }
    }

    private void flushImage() throws BlockException {
        try {
            image.flush();
        } catch (BlockException e) {
            flushFailed = true;
            failedWrite.noteFailedFlush();
            distrustRecentWrites(Entry.UNSETTLED, writesUnmarked);
            throw e;
        }
        if (flushFailed) {
            distrustRecentWrites(Entry.UNSETTLED, writesUnmarked);
            flushFailed = false;
        }
    }

    boolean hasUnstoredEntries() {
        return ledger.changes() != storedChanges;
    }

    /// Makes the checksums of all completed writes durable, and then the ledger.
    ///
    /// @param staysOpen false for a clean stop
    void sync(boolean staysOpen) throws BlockException {
        syncing.acquireUninterruptibly();
        try {
            long losses;
            boolean hadSeals;
            do {
                hadSeals = checksums.seals.isMaintained();
                losses = ledger.checksumLosses();
                store(staysOpen || (hasCrashed && marks == null));
            } while (losses != ledger.checksumLosses() || (hadSeals && !checksums.seals.isMaintained()));
        } finally {
            syncing.release();
        }
    }

    private void store(boolean isOpen) throws BlockException {
        // The header must list a page that turns out to be unreadable.
        checksums.completePages(true);
        long changes = ledger.changes();
        long urgentChanges = ledger.urgentChanges();
        ChecksumHeader header = new ChecksumHeader(
                imageBytes,
                label,
                serial(),
                isOpen,
                writesUnmarked,
                checksums.seals.isMaintained(),
                ledger.trust(),
                ledger.save(),
                ledger.wrongData());
        boolean isNew = !isStored || !header.equals(stored);
        if (isNew) {
            // The header must not vouch for data that a crash could take back.
            flushImage();
        }
        if (copy != null) {
            // The copy comes first, so that it stays current when the checksum file fails.
            copy.update(header);
        }
        checksums.writeDirtyPages();
        try {
            if (checksums.syncWrittenPages() || isNew) {
                isStored = false;
                header = header.next();
                header.write(file);
            }
        } catch (BlockException e) {
            distrustUnsyncedChecksums();
            throw e;
        }
        stored = header;
        isStored = true;
        storedChanges = changes;
        storedUrgentChanges = urgentChanges;
    }

    /// Handles a failed sync of the checksum file, which may have dropped every change since the last one.
    void distrustUnsyncedChecksums() {
        ChecksumHeader last = stored;
        ledger.loseChecksums(0, 0);
        distrustRecentWrites(Entry.UNCHECKED, last == null || last.writesUnmarked());
        if (last != null) {
            last.entries()
                    .values()
                    .forEach(runs -> runs.forEach(run -> ledger.add(Entry.UNCHECKED, run.first(), run.end())));
        }
        checksums.forgetCleanPages();
    }
}
