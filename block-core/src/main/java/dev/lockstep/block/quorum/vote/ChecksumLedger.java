package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.quorum.vote.ChecksumTable.REGION_BYTES;

import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.quorum.state.RegionSet;
import dev.lockstep.block.quorum.state.StateExtension;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/// Records where the [ChecksumTable] is valid. All ranges are in bytes. Thread-safe, under the lock of the [Ledger].
public final class ChecksumLedger {
    /// The limits of the stored sizes, which fit into a record with those of the [Ledger]. Beyond them, the ranges are
    /// widened.
    private static final int UNCHECKED_BYTES_MAX = 384 * RegionSet.RUN_BYTES;

    private static final int STALE_BYTES_MAX = 256 * RegionSet.RUN_BYTES;

    private static final int COMPUTED_RUNS_MAX = 64;

    private final Ledger ledger;
    private final ServerState server;

    /// Where the children must be compared before a checksum counts. It consists of whole blocks.
    private final RegionSet unchecked = new RegionSet();

    /// Where a comparison has computed checksums that are not durable yet. No write has marked these ranges, so the
    /// record has them as unchecked.
    private final RangeSet computed = new RangeSet();

    /// Where another server may have written to children without a state, which would leave no trace in this one.
    /// The checksums are probably right, so a region is compared only once a client reads it. It is not stored.
    private final RangeSet unconfirmed = new RangeSet();

    /// The part of `unconfirmed` in which a client has read.
    private final RangeSet toConfirm = new RangeSet();

    /// The value of [Ledger#changes] that must be stored before a mark of the write-intent bitmap is cleared.
    private volatile long neededChanges;

    private volatile boolean isEnabled;

    ChecksumLedger(Ledger ledger, ServerState server) {
        this.ledger = ledger;
        this.server = server;
    }

    boolean isEnabled() {
        return isEnabled;
    }

    void enable() {
        ledger.update(() -> {
            isEnabled = true;
            uncheck(ledger.unsettled(0, ledger.size()));
        });
    }

    void disable() {
        ledger.update(() -> isEnabled = false);
    }

    /// Returns the copies of the table, whether they are open or not.
    List<ChecksumCopy> copies() {
        List<ChecksumCopy> copies = new ArrayList<>();
        if (server.copy != null) {
            copies.add(server.checksums);
        }
        ledger.voters().stream().filter(it -> it.copy != null).forEach(it -> copies.add(it.checksums));
        return copies;
    }

    long neededChanges() {
        return neededChanges;
    }

    /// Makes a change that takes over from the marks of the write-intent bitmap.
    void invalidate(Runnable change) {
        neededChanges = ledger.query(() -> {
            ledger.update(change);
            return ledger.changes();
        });
    }

    /// Whether the table is valid in all of a range.
    boolean isChecked(long first, long end) {
        return isEnabled && !needsComparison(first, end);
    }

    /// Whether the children may differ in a range for another reason than rot or a missed write.
    public boolean needsComparison(long first, long end) {
        return ledger.query(() -> unchecked.intersects(first, end) || unconfirmed.intersects(first, end));
    }

    /// Returns the parts of a range in which the table is valid.
    public RangeSet checkedRanges(long first, long end) {
        return ledger.query(() -> RangeSet.of(first, isEnabled ? end : first)
                .without(unchecked.within(first, end))
                .without(unconfirmed.within(first, end)));
    }

    /// Returns the ranges that await a comparison.
    public RangeSet unchecked() {
        return ledger.query(() -> {
            RangeSet pending = unchecked.within(0, ledger.size());
            pending.addAll(toConfirm.within(0, ledger.size()));
            return pending;
        });
    }

    /// Whether another server may have written in a range.
    boolean isUnconfirmed(Run bytes) {
        return ledger.query(() -> unconfirmed.intersects(bytes.first(), bytes.end()));
    }

    /// Whether this server has computed the checksums of a range, and kept them up to date with its own writes.
    boolean isComputed(Run bytes) {
        return ledger.query(() -> !unchecked.intersects(bytes.first(), bytes.end()));
    }

    /// Has the children compared in the blocks of some ranges, and their checksums computed again.
    public void uncheck(RangeSet ranges) {
        RangeSet blocks = new RangeSet();
        ranges.runs().stream().map(Comparison::wholePages).forEach(it -> blocks.add(it.first(), it.end()));
        RangeSet added = ledger.query(() -> blocks.within(0, ledger.size()).without(unchecked));
        if (!added.isEmpty()) {
            invalidate(() -> {
                unchecked.addAll(added);
                ledger.limit(unchecked, UNCHECKED_BYTES_MAX);
            });
        }
    }

    /// Has the whole disk compared, because it may have other data than the quorum has written.
    public void uncheckAll() {
        ledger.bitmaps.markAll();
        uncheck(RangeSet.of(0, ledger.size()));
    }

    /// Records that a write has set the checksums of a range. Scattered writes leave it to the comparison, because
    /// widening their gaps again would undo its progress.
    void checkWritten(long first, long end) {
        boolean _ = ledger.query(() -> {
            if (unchecked.intersects(first, end) && unchecked.storedBytes() < UNCHECKED_BYTES_MAX / 2) {
                ledger.update(() -> unchecked.remove(first, end));
            }
            return true;
        });
    }

    /// Records that a comparison has set the checksums of a range.
    void checkCompared(long first, long end) {
        if (needsComparison(first, end)) {
            ledger.update(() -> {
                computed.addAll(unchecked.within(first, end));
                computed.limit(COMPUTED_RUNS_MAX);
                unchecked.remove(first, end);
                unconfirmed.remove(first, end);
                toConfirm.remove(first, end);
                ledger.limit(unchecked, UNCHECKED_BYTES_MAX);
            });
        }
    }

    RangeSet computedRanges() {
        return ledger.query(() -> computed.within(0, Long.MAX_VALUE));
    }

    /// Records that the computed checksums of some ranges would survive a crash.
    void noteDurable(RangeSet ranges) {
        if (!ranges.isEmpty()) {
            ledger.update(() -> computed.removeAll(ranges));
        }
    }

    /// Records that another server may have run without the state.
    public void doubtAll() {
        ledger.update(() -> unconfirmed.add(0, ledger.size()));
    }

    /// Has the regions of a range compared, as far as they are in doubt.
    public void confirmSoon(long first, long end) {
        Run regions = new Run(first / REGION_BYTES * REGION_BYTES, Math.ceilDiv(end, REGION_BYTES) * REGION_BYTES);
        boolean _ = ledger.query(() -> {
            toConfirm.addAll(unconfirmed.within(regions.first(), regions.end()));
            return true;
        });
    }

    /// Has all ranges compared that are in doubt, also after a restart, because another server seems to have run.
    void uncheckUnconfirmed() {
        uncheck(ledger.query(() -> unconfirmed.within(0, ledger.size())));
    }

    /// Records that a copy lacks the checksums of some ranges.
    public void outdate(ChecksumCopy copy, RangeSet ranges) {
        RangeSet added = ledger.query(() -> ranges.without(copy.stale));
        if (!added.isEmpty()) {
            invalidate(() -> {
                copy.stale.addAll(added);
                limit(copy);
            });
        }
    }

    public void outdateAll(ChecksumCopy copy) {
        outdate(copy, RangeSet.of(0, ledger.size()));
    }

    /// Records that a copy durably has the checksums of some ranges. Single pages stay stale if their gaps would take
    /// too much space.
    void makeCurrent(ChecksumCopy copy, RangeSet ranges) {
        if (ledger.query(() -> ranges.intersects(copy.stale))) {
            ledger.update(() -> {
                for (Run run : ranges.runs()) {
                    boolean splits = copy.stale.intersects(run.first() - 1, run.first());
                    if (!splits || copy.stale.storedBytes() < staleBytesMax()) {
                        copy.stale.remove(run.first(), run.end());
                    }
                }
                limit(copy);
            });
        }
    }

    private int staleBytesMax() {
        return STALE_BYTES_MAX / (ledger.voters().size() + 1);
    }

    private void limit(ChecksumCopy copy) {
        ledger.limit(copy.stale, staleBytesMax() + 4 * RegionSet.RUN_BYTES);
    }

    /// Follows a change of the disk's size. The caller holds the ledger's lock.
    void resize(long before, long bytes) {
        unchecked.remove(bytes, Long.MAX_VALUE);
        unconfirmed.remove(bytes, Long.MAX_VALUE);
        toConfirm.remove(bytes, Long.MAX_VALUE);
        if (isEnabled && bytes < before && bytes % Comparison.PAGE_BYTES != 0) {
            uncheck(RangeSet.of(bytes - 1, bytes));
        } else if (isEnabled && bytes > before) {
            // The table has anything beyond the former end. The checksum of a short block already includes its zeroes.
            long blockEnd = Comparison.wholePages(new Run(0, before)).end();
            uncheck(RangeSet.of(unchecked.intersects(before - 1, before) ? before : Math.min(blockEnd, bytes), bytes));
        }
    }

    /// Continues from a record. The ledger has its children and its size.
    ///
    /// @param recordedBytes the size of the disk in that record
    public void load(StateExtension stored, long recordedBytes) {
        RangeSet disk = RangeSet.of(0, ledger.size());
        if (!stored.stale().isEmpty()) {
            uncheck(stored.unchecked());
        }
        if (!stored.stale().isEmpty() && recordedBytes != ledger.size()) {
            uncheck(RangeSet.of(Math.max(0, Math.min(recordedBytes, ledger.size()) - 1), ledger.size()));
        }
        outdate(server.checksums, stored.stale().getOrDefault(server.id, disk));
        ledger.voters().forEach(it -> outdate(it.checksums, stored.stale().getOrDefault(it.id, disk)));
    }

    /// Returns the fields of the record. The caller holds the ledger's lock.
    StateExtension extension(List<StateExtension.Succession> successions) {
        RegionSet stored = RegionSet.copyOf(unchecked);
        stored.addAll(computed);
        Map<Long, RangeSet> stale = new HashMap<>();
        for (ChecksumCopy copy : isEnabled ? copies() : List.<ChecksumCopy>of()) {
            if (copy.child != null) {
                stale.put(copy.child.id, ledger.copyWithinDisk(copy.stale));
            } else if (Stream.ofNullable(server.copy).anyMatch(it -> it.holdsChecksums)) {
                stale.put(server.id, ledger.copyWithinDisk(copy.stale));
            }
        }
        return new StateExtension(
                ledger.copyWithinDisk(stored),
                stale,
                successions,
                ledger.switchedTo,
                ledger.roster,
                ledger.scrub,
                ledger.bitmaps.encoded());
    }
}
