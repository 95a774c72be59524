package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.quorum.state.StateRecord;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/// The checksum of each block of a quorum's disk. Thread-safe; the caller holds the lock of the blocks that it names.
///
/// There is one table above the children, so a child cannot vouch for its own data. Each state file has a copy.
/// The checksums are those of [ChecksumFile], so zeroes have the checksum 0, and a sparse disk has a sparse table.
///
/// Three rules make a checksum valid:
///
/// - The [Ledger] lists the *unchecked* ranges. Their checksums may be wrong, and only break a tie.
/// - It also lists where each copy is *stale*, because it has not received a page.
/// - A region stays marked in the write-intent bitmap until its page is durable or stale in every copy. A crash
///   leaves the marked regions unchecked.
public final class ChecksumTable {
    /// The checksums in a page of 4 KiB.
    static final int PAGE_BLOCKS = 1024;

    /// The part of the disk that a page covers, which is also a region of the write-intent bitmap.
    static final long REGION_BYTES = (long) PAGE_BLOCKS * BLOCK_BYTES;

    /// Waits for the log.
    public interface LogWrite extends AutoCloseable {
        @Override
        void close();
    }

    private final Settings settings;
    private final Ledger ledger;
    private final ChecksumCopies copies;
    private final ChecksumPages pages;
    private final ChecksumLog log;
    private final AtomicBoolean hasCorrected = new AtomicBoolean();

    /// The bytes whose checksums were valid, or in the log, at the crash before this start.
    /// The set is never modified.
    private volatile RangeSet validBeforeCrash = new RangeSet();

    ChecksumTable(Settings settings, Ledger ledger) {
        this.settings = settings;
        this.ledger = ledger;
        copies = new ChecksumCopies(settings, ledger);
        pages = new ChecksumPages(ledger, copies);
        log = new ChecksumLog(copies);
    }

    /// Whether the quorum has checksums. Once it has, it keeps them up to date, even while all copies are offline.
    public boolean isEnabled() {
        return ledger.checks.isEnabled();
    }

    /// Whether a copy could store new checksums.
    public boolean hasOnlineCopy() {
        return !copies.online().isEmpty();
    }

    /// Takes the table into use once a copy is open. No write may be in flight.
    public void enableIfOpen() {
        if (!isEnabled() && hasOnlineCopy()) {
            ledger.checks.enable();
            pages.resetLostPages();
        }
    }

    /// Erases the online copies, and continues without checksums. No write may be in flight.
    void erase() {
        pages.erase();
        ledger.checks.disable();
    }

    /// Takes the checksums of the last writes before a crash from the log.
    public void replayLog(StateRecord crashed) {
        RangeSet unsettled = ledger.unsettled(0, ledger.size());
        if (isEnabled() && !unsettled.isEmpty()) {
            RangeSet valid = unsettled.without(crashed.extension().unchecked());
            log.read(StateRecord.starts(crashed.sequence())).forEach(it -> valid.addAll(replay(it, unsettled)));
            copies.lostPages().runs().forEach(it -> valid.remove(it.first() * REGION_BYTES, it.end() * REGION_BYTES));
            validBeforeCrash = valid;
        }
    }

    /// Applies an entry within the unsettled ranges, and returns the bytes whose checksums it has set.
    private RangeSet replay(ChecksumLog.Entry entry, RangeSet unsettled) {
        long first = entry.block() * BLOCK_BYTES;
        RangeSet ranges = unsettled.within(first, first + (long) Math.max(0, entry.count()) * BLOCK_BYTES);
        for (Run run : ranges.runs()) {
            if (entry.checksum() == 0) {
                pages.zero(run.first() / BLOCK_BYTES, Math.ceilDiv(run.end(), BLOCK_BYTES));
            } else {
                pages.put(entry.block(), new int[] {entry.checksum()});
            }
        }
        return ranges;
    }

    /// Whether the stored checksum of an unchecked block may break a tie. One that was never computed is 0, as that
    /// of zeroes is.
    boolean breaksTie(int checksum, Run bytes) {
        return checksum != 0
                || ledger.checks.isComputed(bytes)
                || (validBeforeCrash.intersects(bytes.first(), bytes.end())
                        && !ledger.unsettled(bytes.first(), bytes.end()).isEmpty());
    }

    /// Returns the checksums that a range of whole blocks must have; null if any is unchecked or cannot be read.
    ///
    /// @param mayBlock false to return null too unless they are in memory or in the page cache. The caller then
    ///     needs no lock, and a concurrent write leaves each block with its old or its new checksum.
    public int @Nullable [] expected(long offset, int length, boolean mayBlock) {
        if (!ledger.checks.isChecked(offset, offset + length)) {
            return null;
        }
        return pages.get(offset / BLOCK_BYTES, Math.ceilDiv(length, BLOCK_BYTES), mayBlock);
    }

    /// Returns the checksums of a range of whole blocks, whether they are valid or not; null if they cannot be read.
    int @Nullable [] stored(long offset, int length) {
        return isEnabled() ? pages.get(offset / BLOCK_BYTES, Math.ceilDiv(length, BLOCK_BYTES), true) : null;
    }

    /// Returns the checked parts of a range whose blocks are not zero. A child that has a hole there has lost data.
    public RangeSet dataRanges(long first, long end) {
        RangeSet checked = ledger.checks.checkedRanges(first, end);
        if (checked.isEmpty()) {
            return checked;
        }
        // The changes come first, because they may move into the copies meanwhile.
        RangeSet regions = pages.unwritten(first, end);
        copies.dataPages(first / REGION_BYTES, Math.ceilDiv(end, REGION_BYTES))
                .runs()
                .forEach(it -> regions.add(it.first() * REGION_BYTES, it.end() * REGION_BYTES));
        RangeSet data = new RangeSet();
        for (Run run : regions.within(checked).runs()) {
            long endBlock = Math.ceilDiv(run.end(), BLOCK_BYTES);
            for (long block = run.first() / BLOCK_BYTES; block < endBlock; block += PAGE_BLOCKS) {
                addData(block, (int) Math.min(PAGE_BLOCKS, endBlock - block), data);
            }
        }
        return data.within(checked);
    }

    private void addData(long firstBlock, int count, RangeSet data) {
        int[] checksums = pages.get(firstBlock, count, true);
        for (int index = 0; checksums != null && index < count; index++) {
            if (checksums[index] != 0) {
                data.add((firstBlock + index) * BLOCK_BYTES, (firstBlock + index + 1) * BLOCK_BYTES);
            }
        }
    }

    /// Returns the page with the checksum of a block from each copy, since the one in memory may have been damaged.
    List<int[]> pageInAllCopies(long block) {
        return pages.readAllCopies(block / PAGE_BLOCKS);
    }

    /// Whether the blocks from index 0 to the limit of a buffer have some checksums.
    public static boolean matches(int[] checksums, ByteBuffer data) {
        for (int block = 0; block < checksums.length; block++) {
            if (ChecksumFile.checksum(data, block * BLOCK_BYTES) != checksums[block]) {
                return false;
            }
        }
        return true;
    }

    /// Returns the blocks that lie completely within a range of bytes. The last block of the disk may be short.
    public Run innerBlocks(long first, long end) {
        long firstBlock = Math.ceilDiv(first, BLOCK_BYTES);
        long endBlock = end == ledger.size() ? Math.ceilDiv(end, BLOCK_BYTES) : end / BLOCK_BYTES;
        return new Run(firstBlock, Math.max(firstBlock, endBlock));
    }

    /// Adds the checksums of a write that is about to be sent to the log.
    ///
    /// @param start the number of the quorum's start
    void announce(long start, ChecksumUpdate update) {
        update.computed().forEach(it -> log.append(start, it.firstBlock(), it.checksums()));
        log.appendZeroed(start, update.zeroed());
    }

    /// Begins to write the log, beside a flush or a durable write.
    public LogWrite writeLog() {
        return log.hasNewEntries()
                ? CompletableFuture.runAsync(log::write, Thread::startVirtualThread)::join
                : () -> {};
    }

    /// Changes the checksums after a write, whose regions are marked.
    void apply(ChecksumUpdate update) {
        update.computed().forEach(it -> pages.put(it.firstBlock(), it.checksums()));
        if (update.zeroed().first() < update.zeroed().end()) {
            pages.zero(update.zeroed().first(), update.zeroed().end());
        }
        ledger.checks.checkWritten(
                update.known().first() * BLOCK_BYTES, update.known().end() * BLOCK_BYTES);
        update.unknown().forEach(it -> ledger.checks.uncheck(RangeSet.of(it * BLOCK_BYTES, (it + 1) * BLOCK_BYTES)));
    }

    /// Sets the checksums of a range of zeroes that has been added to the disk, and adds them to the log.
    ///
    /// @param start the number of the quorum's start
    public void recordGrowth(long start, long first, long end) {
        if (isEnabled()) {
            log.appendZeroed(start, innerBlocks(first, end));
        }
        record(first, end, null);
    }

    /// Sets the checksums of the whole blocks in a range whose data is known to be right.
    ///
    /// @param data has the range from index 0 on; null if that is zero
    public void record(long first, long end, @Nullable ByteBuffer data) {
        Run blocks = innerBlocks(first, end);
        long from = blocks.first() * BLOCK_BYTES;
        long to = Math.min(end, blocks.end() * BLOCK_BYTES);
        if (from >= to) {
            return;
        }
        if (isEnabled() && data == null) {
            pages.zero(blocks.first(), blocks.end());
        } else if (isEnabled() && data != null) {
            pages.put(blocks.first(), ChecksumFile.checksums(data.slice((int) (from - first), (int) (to - from))));
        }
        ledger.checks.checkCompared(from, to);
    }

    /// Has the whole disk compared the first time that the children agree against a checksum. Other wrong checksums
    /// would make their blocks unreadable once a mirror has lost a child.
    void noteCorrection(long offset) {
        if (!hasCorrected.getAndSet(true)) {
            ledger.checks.uncheckAll();
            ChildIo.LOG.warn(
                    "the quorum's children agree at offset {}, but its checksum was wrong. A state file has been damaged, or another program has written to the children. All checksums are computed again",
                    offset);
        }
    }

    /// Whether a crash would leave the checksums of a range as they are.
    boolean isDurable(long first, long end) {
        return pages.unwritten(first, end).isEmpty();
    }

    /// Whether a write needs neither a read for its checksums nor [#makeRoom]. It does not block.
    public boolean acceptsNow(long offset, long length) {
        return !isEnabled() || ((offset | length) % BLOCK_BYTES == 0 && !ChecksumPages.exceedsBudget(1));
    }

    /// Writes changes while they take too much memory. The caller holds no range lock.
    public void makeRoom() {
        boolean mayHaveMore = isEnabled() && settings.writes();
        while (mayHaveMore && ChecksumPages.exceedsBudget(1)) {
            mayHaveMore = pages.writeBatch();
        }
    }

    /// Updates the copies in the background.
    ///
    /// @param batches how many batches of changes to write, unless the changes take half of their budget
    /// @param untilNanos the [System#nanoTime] after which no further step begins
    /// @param isEager whether to try the copies that have failed, although that is not due
    /// @return whether there may be more to do
    public boolean maintain(RangeLock locks, int batches, long untilNanos, boolean isEager) {
        copies.retry(isEager);
        if (!isEnabled() || !settings.writes()) {
            return false;
        }
        boolean hasChanges = true;
        for (int done = 0; hasChanges && (done < batches || ChecksumPages.exceedsBudget(2)); done++) {
            hasChanges = pages.writeBatch();
            if (System.nanoTime() - untilNanos >= 0) {
                break;
            }
        }
        confirmDurable();
        while (pages.updateStaleCopies()) {
            if (System.nanoTime() - untilNanos >= 0) {
                return true;
            }
        }
        if (hasOnlineCopy() && !pages.lostPages().isEmpty()) {
            try (var _ = locks.exclusive(0, Long.MAX_VALUE)) {
                validBeforeCrash = new RangeSet();
                pages.resetLostPages();
            }
        }
        return hasChanges && ChecksumPages.exceedsBudget(2);
    }

    /// Durably writes all changes.
    public void writeAll() {
        boolean mayHaveMore = isEnabled() && settings.writes();
        while (mayHaveMore) {
            mayHaveMore = pages.writeBatch();
        }
        confirmDurable();
    }

    /// Brings the stale copies up to date, including those that have failed.
    public void updateStaleCopies() {
        copies.retry(true);
        boolean mayHaveMore = isEnabled() && settings.writes();
        while (mayHaveMore) {
            mayHaveMore = pages.updateStaleCopies();
        }
    }

    private void confirmDurable() {
        RangeSet durable = ledger.checks.computedRanges();
        durable.runs().forEach(it -> durable.removeAll(pages.unwritten(it.first(), it.end())));
        ledger.checks.noteDurable(durable);
    }

    /// Returns a message for each copy that has failed, although its state file has not.
    public List<String> problems() {
        List<String> found = new ArrayList<>();
        for (ChecksumCopy copy : ledger.checks.copies()) {
            BlockException failure = copy.offline;
            if (failure != null && copy.area() != null && (copy.child == null || copy.child.isWorking())) {
                found.add("cannot use the checksums in %s: %s. Repair its file system"
                        .formatted(copy, failure.getMessage()));
            }
        }
        return found;
    }

    public void close() {
        pages.close();
    }
}
