package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongConsumer;
import java.util.function.LongToIntFunction;
import java.util.function.Supplier;

/// A filter that keeps a checksum for each 4 KiB block of an image, and checks every read. Thread-safe.
///
/// A block that is unreadable or does not match is fetched from the [BlockSource] and rewritten. If that fails, so does
/// the read, with a [BadBlock] as its cause. A write of the whole block ends the fault.
///
/// A flush writes the checksums, but does not sync them. The caller marks a write-intent bitmap before each write, and
/// calls [#sync] before it clears marks. After a crash the marked ranges are **unsettled**: a mismatch there is not
/// damage, until [#settle] has computed their checksums again. The same holds for **unchecked** ranges until [#adopt].
public final class ChecksumDevice extends FilterDevice implements Resizable {
    /// The most of the image whose stored checksums one block status reads. A discarded range has some too.
    private static final long STATUS_BYTES_MAX = 16L << 30;

    private final ChecksumStore store;
    private final BlockLedger ledger;
    private final CheckedBlocks blocks;
    private final BlockRepair repair;
    private final CheckedRanges ranges;
    private final BlockEvidence evidence;
    private final AtomicLong overwrittenBlocks = new AtomicLong();
    private final AtomicLong mismatchedBlocks = new AtomicLong();
    private volatile boolean settlesByComparison;

    private ChecksumDevice(BlockDevice image, ChecksumStore store) {
        super(image);
        this.store = store;
        ledger = store.ledger;
        blocks = new CheckedBlocks(image, store);
        repair = new BlockRepair(image, blocks, ledger);
        ranges = new CheckedRanges(image, store, blocks, repair);
        evidence = new BlockEvidence(image, store, blocks);
    }

    /// Opens an image's checksums, or begins them in a file that has none. [#useMarks] precedes the first request.
    ///
    /// @param image accepts requests at any alignment, as a gate does
    /// @param file stays the caller's to close
    public static ChecksumDevice open(BlockDevice image, Gate file, ChecksumCache cache) throws BlockException {
        return new ChecksumDevice(image, new ChecksumStore(image, HostFile.ofData(file), null, cache));
    }

    /// Opens an image's checksums as [#open(BlockDevice, Gate, ChecksumCache)] does, and keeps a copy of the list of
    /// bad blocks in a second file. If the checksum file has no header, the damaged and lost blocks in that list
    /// stay bad.
    public static ChecksumDevice open(BlockDevice image, Gate file, Path badBlocks, ChecksumCache cache)
            throws BlockException {
        return new ChecksumDevice(
                image, new ChecksumStore(image, HostFile.ofData(file), new BadBlockFile(badBlocks), cache));
    }

    /// Whether the checksum file had a header when it was opened. Otherwise its [#label] means nothing.
    public boolean hadHeader() {
        return store.hadHeader;
    }

    /// Adds the bad blocks that the second file lists, because the checksum file may be outdated. Call it before the
    /// first sync, and then call [#acceptChanges].
    public void loadBadBlocks() throws BlockException {
        store.loadCopy();
    }

    /// Connects the write-intent bitmap, and durably records that the image is in use.
    ///
    /// @param marks returns the marked ranges without blocking
    public void useMarks(Supplier<List<Extent>> marks) throws BlockException {
        store.useMarks(marks);
        sync();
    }

    /// Durably sets whether the image receives writes that the bitmap does not mark. A crash then makes it unchecked.
    public void setWritesUnmarked(boolean writesUnmarked) throws BlockException {
        store.writesUnmarked = writesUnmarked;
        sync();
    }

    /// Sets where damaged blocks are fetched from.
    ///
    /// @param onDamage receives the offset of each block that is found to be bad, and must not block
    public void repairFrom(BlockSource source, LongConsumer onDamage) {
        repair.source = source;
        blocks.onDamage = onDamage;
    }

    /// Returns the image, whose reads are not checked.
    public BlockDevice image() {
        return child;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        boolean _ = ranges.read(offset, target, true);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return ranges.read(offset, target, false);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return ranges.writeNow(offset, source);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        ranges.change(offset, source.remaining(), source.slice(), flags);
        source.position(source.limit());
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        ranges.change(offset, length, null, flags);
    }

    /// Zeroes the range, because a checksum needs defined content.
    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.UNMAP);
    }

    @Override
    public void flush() throws BlockException {
        store.flush();
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        long end = offset + length;
        if (length > STATUS_BYTES_MAX) {
            long stored = store.checksums.skipHole(offset / BLOCK_BYTES, Math.ceilDiv(end, BLOCK_BYTES));
            end = Math.min(end, stored * BLOCK_BYTES + STATUS_BYTES_MAX);
        }
        return store.checksums.checkHoles(child.extents(offset, end - offset), ledger::nextFault);
    }

    /// Returns what the checksums show about single blocks.
    public BlockEvidence evidence() {
        return evidence;
    }

    /// Returns whether a request waits for another replica, or the drive has failed a read slowly since the last call.
    /// A request that takes long then does not show that the drive hangs. It does not block.
    ///
    /// @param awaitsReads whether a stalled read counts too. The kernel retries a bad sector within one call
    public boolean pollRepairActivity(boolean awaitsReads) {
        return blocks.drive.pollSlowFailure() || repair.isFetching() || (awaitsReads && blocks.drive.hasStalledRead());
    }

    /// Repeats the last write, repair or write-back that the image has failed, unless an earlier call has succeeded.
    /// No readable block changes.
    public void repeatFailedWrite() throws BlockException {
        try (var _ = blocks.ranges.exclusive(0, size())) {
            store.failedWrite.repeat(blocks, store);
        }
    }

    /// Durably makes the blocks that a range touches fail every read until they are overwritten or repaired.
    ///
    /// @param proofs returns the [BlockEvidence#proof] for the block at an offset
    public void markLost(long offset, long length, LongToIntFunction proofs) throws BlockException {
        ranges.markLost(offset, length, proofs);
    }

    /// Forgets all that is known about the image from an offset on, because that part is new. No write is in flight.
    public void invalidate(long offset) throws BlockException {
        try (var _ = blocks.ranges.exclusive(0, size())) {
            ledger.forget(Math.ceilDiv(offset, BLOCK_BYTES), Long.MAX_VALUE);
            store.invalidate(offset);
        }
    }

    /// Durably makes the image unchecked, because it may have been changed by other means. A bad block that still has
    /// the same data is lost.
    public void acceptChanges() throws BlockException {
        try (var _ = blocks.ranges.exclusive(0, size())) {
            blocks.acceptChanges();
            // A crash must not leave erased checksums that count as valid.
            sync();
            store.invalidate(0);
        }
        sync();
    }

    /// Unsettles the whole image, because it cannot be shown that no other program has changed it. A block that matches
    /// its checksum still counts as good.
    public void unsettle() throws BlockException {
        try (var _ = blocks.ranges.exclusive(0, size())) {
            blocks.forgetChangedFaults();
            ledger.addUnconfirmed(Entry.UNSETTLED, 0, store.blocks());
        }
    }

    /// Whether every block is unsettled, as after [#unsettle]. It does not block.
    public boolean isWhollyUnsettled() {
        return ledger.next(Entry.UNSETTLED, 0).equals(new Run(0, store.blocks()));
    }

    /// Keeps [BlockEvidence#isLastWritten] from undoing a change by another program. It does not block.
    public void allowModifications() {
        ledger.allowModifications();
    }

    /// Makes the unsettled blocks unchecked, so that their checksums no longer count against them. It does not block.
    public void uncheckUnsettled() {
        allowModifications();
        ledger.runs(Entry.UNSETTLED).forEach(run -> ledger.add(Entry.UNCHECKED, run.first(), run.end()));
    }

    /// Sets whether [#unchecked] and [#adopt] include the unsettled blocks, because no resync compares all of them.
    public void setSettlesByComparison(boolean settlesByComparison) {
        this.settlesByComparison = settlesByComparison;
    }

    private List<Entry> awaitingComparison() {
        return settlesByComparison && !store.hasFlushFailed()
                ? List.of(Entry.UNCHECKED, Entry.UNSETTLED)
                : List.of(Entry.UNCHECKED);
    }

    /// Computes the checksums of the unchecked blocks in a range from what the image holds.
    public void adopt(long offset, long length) throws BlockException {
        long end = Math.ceilDiv(offset + length, BLOCK_BYTES);
        for (Entry entry : awaitingComparison()) {
            for (Run run = ledger.next(entry, offset / BLOCK_BYTES); run.first() < end; ) {
                long next = blocks.compute(entry, new Run(run.first(), Math.min(end, run.end())));
                run = ledger.next(entry, next);
            }
        }
    }

    /// Whether the block at an offset is known to be unreadable, damaged or lost. It does not block.
    public boolean isBad(long offset) {
        return ledger.nextFault(offset / BLOCK_BYTES) == offset / BLOCK_BYTES;
    }

    /// Whether a write would split a range of bad blocks, although the file can list no further ones. It does not
    /// block.
    public boolean splitsTooManyRanges(long offset, long length) {
        return ledger.splitsTooManyRuns(offset / BLOCK_BYTES, Math.ceilDiv(offset + length, BLOCK_BYTES));
    }

    /// Whether a range has an unsettled block.
    public boolean isUnsettled(long offset, long length) {
        return ranges.isUnsettled(offset, length);
    }

    /// Computes the checksums of some unsettled blocks. Call it when the replicas have been reconciled.
    ///
    /// @return false if there was nothing to do
    public boolean settle() throws BlockException {
        Run run = ledger.nextToSettle();
        if (run.first() >= store.blocks() || store.hasFlushFailed()) {
            return false;
        }
        long _ = blocks.compute(Entry.UNSETTLED, run);
        return true;
    }

    /// Returns the unchecked ranges. It does not block.
    public List<Extent> unchecked() {
        RangeSet all = new RangeSet();
        awaitingComparison().forEach(entry -> ledger.runs(entry).forEach(run -> all.add(run.first(), run.end())));
        return inBytes(all.runs());
    }

    /// Records that nothing decides between the replicas' copies of some blocks. The caller keeps writes away.
    public void markUndecided(long offset, long length) {
        ledger.add(Entry.UNDECIDED, offset / BLOCK_BYTES, Math.ceilDiv(offset + length, BLOCK_BYTES));
    }

    /// Whether a range has a block that has not been written since [#markUndecided]. It does not block.
    public boolean isUndecided(long offset, long length) {
        return ledger.next(Entry.UNDECIDED, offset / BLOCK_BYTES).first() < Math.ceilDiv(offset + length, BLOCK_BYTES);
    }

    /// Returns the ranges that are known to be unreadable, damaged or lost. It does not block.
    public List<Extent> badBlocks() {
        return inBytes(ledger.faults());
    }

    private List<Extent> inBytes(List<Run> runs) {
        return runs.stream()
                .map(run -> Extent.of(
                        run.first() * BLOCK_BYTES,
                        ranges.roundUp(run.end() * BLOCK_BYTES) - run.first() * BLOCK_BYTES,
                        Extent.Kind.DATA))
                .toList();
    }

    /// Counts repairs of blocks whose damage only a comparison with other copies has revealed.
    public void countRepairs(long count) {
        ledger.countRepairs(count);
    }

    /// Adds to [Integrity#overwrittenBlocks], and returns the previous count.
    public long countOverwrites(long count) {
        return overwrittenBlocks.getAndAdd(count);
    }

    /// Adds to [Integrity#mismatchedBlocks], and returns the previous count.
    public long countMismatches(long count) {
        return mismatchedBlocks.getAndAdd(count);
    }

    /// Returns the counters and the bad ranges. It does not block.
    public Integrity integrity() {
        List<Extent> bad = badBlocks();
        return new Integrity(
                ledger.repairedBlocks(),
                unchecked().stream().mapToLong(Extent::length).sum(),
                bad.stream().mapToLong(Extent::length).sum(),
                bad.stream()
                        .limit(Integrity.RANGES_MAX)
                        .map(it -> new Integrity.Range(it.offset(), it.length()))
                        .toList(),
                overwrittenBlocks.get(),
                mismatchedBlocks.get());
    }

    /// Returns the number that was last set or stored; 0 for a new file.
    public long label() {
        return store.label;
    }

    /// Returns a durable number that grows with each sync of new content, and so reveals an older copy of the file.
    public long serial() {
        return store.serial();
    }

    /// Sets a number that the next sync stores, by which the caller recognises a file from another time.
    public void setLabel(long label) {
        store.label = label;
    }

    /// Makes the checksums of all completed writes durable, together with the ranges that are bad or have none.
    public void sync() throws BlockException {
        store.sync(true);
    }

    /// Whether [#writeBack] has anything to do. It does not block.
    public boolean needsWriteBack() {
        return store.hasUnstoredEntries() || store.checksums.hasDirtyPages();
    }

    /// Frees this image's share of the cache. It syncs only if the bad or the unchecked ranges have changed.
    public void writeBack() throws BlockException {
        if (store.hasUnstoredEntries()) {
            sync();
        } else {
            store.checksums.writeDirtyPages();
        }
    }

    /// Supplies an unreadable page of the checksum file to a mirror of that file, which also receives the writes of
    /// [#stop]. Checksums are written again, and seals are copied as missing.
    public void salvageFilePage(long offset, ByteBuffer page) throws BlockException {
        long number = Math.floorDiv(offset - ChecksumHeader.BYTES, ChecksumFile.PAGE_BLOCKS * Integer.BYTES);
        if (number >= 0 && number * ChecksumFile.PAGE_BLOCKS < store.blocks()) {
            store.checksums.rewrite(number);
        }
        while (page.hasRemaining()) {
            page.put(SectorSeals.NO_SEAL);
        }
    }

    /// Records that the checksum file has been reopened after a failed sync, and may lack what was written before.
    public void fileReopened() {
        store.distrustUnsyncedChecksums();
    }

    /// Flushes the image and records a clean stop, after which marks unsettle nothing. No request may follow.
    public void stop() throws BlockException {
        try (var _ = blocks.ranges.exclusive(0, size())) {
            store.sync(false);
        }
    }

    /// Returns the image's size. When that has grown, the caller passes the former size to [#invalidate].
    @Override
    public long remeasure() {
        return size();
    }

    @Override
    public void resize(long bytes) throws BlockException {
        throw new BlockException(Kind.UNSUPPORTED, "%s: resize the image below its checksums".formatted(description()));
    }

    /// Releases the cached checksums without storing them.
    @Override
    public void close() {
        store.checksums.dropPages();
    }
}
