package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.quorum.vote.ChecksumTable.PAGE_BLOCKS;
import static dev.lockstep.block.quorum.vote.ChecksumTable.REGION_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.state.StateLayout;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// Reads and writes the pages of a [ChecksumTable] in its copies, and records where each copy is stale. A failure
/// takes a copy offline, and never reaches a client. Thread-safe, but one thread at a time writes pages.
record ChecksumCopies(Settings settings, Ledger ledger) {
    private static final int PAGE_BYTES = PAGE_BLOCKS * Integer.BYTES;

    /// A stale copy is updated in pieces of this many pages, and flushed after 16 of them.
    private static final int PIECE_PAGES = 64;

    private static final int PIECES_PER_FLUSH = 16;

    /// Each retry on a full drive makes the quorum compute checksums that it then cannot store.
    private static final Duration RETRY_INTERVAL = Duration.ofSeconds(30);

    /// Returns the copies that are open and have not failed, the fastest first.
    List<ChecksumCopy> online() {
        List<Voter> children = ReadOrder.of(ledger.voters());
        return ledger.checks.copies().stream()
                .filter(it -> it.isOnline() && it.area() != null && !it.isSuspect())
                .sorted(Comparator.comparingInt(it -> it.child == null ? -1 : children.indexOf(it.child)))
                .toList();
    }

    /// Returns the online copies that have a valid page, the fastest first.
    List<ChecksumCopy> holders(long page) {
        return ledger.query(() -> online().stream()
                .filter(it -> !it.stale.intersects(page * REGION_BYTES, (page + 1) * REGION_BYTES))
                .toList());
    }

    /// Takes the copies that have failed into use again.
    ///
    /// @param isEager whether to take those too whose retry is not due
    void retry(boolean isEager) {
        for (ChecksumCopy copy : ledger.checks.copies()) {
            BlockDevice area = copy.area();
            boolean isReopened = area != null && !area.equals(copy.failedArea);
            if (!copy.isOnline()
                    && !copy.isHung()
                    && (isEager || isReopened || System.nanoTime() - copy.retryNanos >= 0)) {
                copy.offline = null;
            }
        }
    }

    /// Runs a request, and returns the copies on which it has succeeded.
    ///
    /// @param enough the number of successes after which the time-out begins
    List<ChecksumCopy> run(List<ChecksumCopy> asked, int enough, IoConsumer<BlockDevice, IOException> call) {
        List<@Nullable BlockDevice> areas =
                asked.stream().<@Nullable BlockDevice>map(ChecksumCopy::area).toList();
        Ballot<ChecksumCopy> ballot = Ballot.hold(
                asked,
                enough,
                settings.ioTimeout(),
                ChecksumCopy::isSuspect,
                (_, copy) -> call.run(copy.requireArea()));
        for (int index = 0; index < asked.size(); index++) {
            BlockException failure = ballot.failure(index);
            if (failure != null && !ballot.wasSkipped(index)) {
                ChecksumCopy copy = asked.get(index);
                copy.failedArea = areas.get(index);
                copy.retryNanos = System.nanoTime() + RETRY_INTERVAL.toNanos();
                copy.offline = failure;
                ChildIo.LOG.info("cannot use the checksums in {}: {}", copy, failure.getMessage());
            }
        }
        return ballot.succeeded();
    }

    private static long offsetOf(long page) {
        return StateLayout.LOG_BYTES + page * PAGE_BYTES;
    }

    /// Returns a page of a copy, or null if it cannot be read. The copy is then stale there.
    int @Nullable [] read(ChecksumCopy copy, long page) {
        ByteBuffer bytes = read(copy, page, 1);
        return bytes == null ? null : decode(bytes);
    }

    /// Returns a page of a copy, or null if that would block.
    int @Nullable [] readNow(ChecksumCopy copy, long page) {
        ByteBuffer bytes = ChildIo.BUFFERS.take(PAGE_BYTES);
        try {
            return copy.requireArea().readNow(offsetOf(page), bytes.duplicate()) ? decode(bytes.duplicate()) : null;
        } catch (BlockException _) {
            // The blocking read reports the failure.
            return null;
        } finally {
            ChildIo.BUFFERS.release(bytes);
        }
    }

    private static int[] decode(ByteBuffer bytes) {
        int[] checksums = new int[PAGE_BLOCKS];
        bytes.order(ByteOrder.LITTLE_ENDIAN).asIntBuffer().get(checksums);
        return checksums;
    }

    private @Nullable ByteBuffer read(ChecksumCopy copy, long first, int count) {
        ByteBuffer bytes = ByteBuffer.allocate(count * PAGE_BYTES);
        if (!run(List.of(copy), 0, area -> area.read(offsetOf(first), bytes.duplicate()))
                .isEmpty()) {
            return bytes;
        }
        BlockException failure = copy.offline;
        if (failure != null && failure.kind() == BlockException.Kind.IO) {
            // A write repairs a bad sector.
            ledger.checks.outdate(copy, RangeSet.of(first * REGION_BYTES, (first + count) * REGION_BYTES));
            copy.retryNanos = System.nanoTime();
        }
        return null;
    }

    /// Durably writes pages to all copies. Those that do not receive them become stale there.
    ///
    /// @param zeroed the numbers of the pages that are zero, unless `pages` has them
    void write(RangeSet zeroed, Map<Long, int[]> pages) {
        List<Run> holes = zeroed.runs();
        List<ChecksumCopy> written = run(online(), 1, area -> {
            for (Run hole : holes) {
                zero(area, hole.first(), hole.end());
            }
            ByteBuffer bytes = ByteBuffer.allocate(PAGE_BYTES).order(ByteOrder.LITTLE_ENDIAN);
            for (Map.Entry<Long, int[]> page : pages.entrySet()) {
                bytes.clear().asIntBuffer().put(page.getValue());
                area.write(offsetOf(page.getKey()), bytes, WriteFlag.NONE);
            }
            area.flush();
        });
        RangeSet covered = new RangeSet();
        holes.forEach(it -> covered.add(it.first() * REGION_BYTES, it.end() * REGION_BYTES));
        pages.keySet().forEach(it -> covered.add(it * REGION_BYTES, (it + 1) * REGION_BYTES));
        for (ChecksumCopy copy : ledger.checks.copies()) {
            if (written.contains(copy)) {
                ledger.checks.makeCurrent(copy, covered);
            } else {
                ledger.checks.outdate(copy, covered);
            }
        }
    }

    private static void zero(BlockDevice area, long first, long end) throws BlockException {
        if (first < end) {
            area.zero(offsetOf(first), (end - first) * PAGE_BYTES, WriteFlag.UNMAP);
        }
    }

    /// Returns the numbers of the pages that no online copy has.
    RangeSet lostPages() {
        RangeSet lost = RangeSet.of(0, Math.ceilDiv(ledger.size(), REGION_BYTES));
        for (ChecksumCopy copy : online()) {
            lost = stalePages(copy).within(lost);
        }
        return lost;
    }

    private RangeSet stalePages(ChecksumCopy copy) {
        RangeSet pages = new RangeSet();
        ledger.query(() -> copy.stale.within(0, ledger.size()))
                .runs()
                .forEach(it -> pages.add(it.first() / REGION_BYTES, Math.ceilDiv(it.end(), REGION_BYTES)));
        return pages;
    }

    /// Copies some pages to each online copy that is stale, and returns whether it has copied any.
    boolean updateStale() {
        boolean hasCopied = false;
        for (ChecksumCopy target : online()) {
            for (ChecksumCopy source : online()) {
                RangeSet pages = stalePages(target).without(stalePages(source));
                hasCopied |= !pages.isEmpty() && copy(source, target, pages);
            }
        }
        return hasCopied;
    }

    /// Copies the first of some pages, and keeps the holes of the source.
    private boolean copy(ChecksumCopy source, ChecksumCopy target, RangeSet pages) {
        BlockDevice targetArea = target.area();
        RangeSet copied = new RangeSet();
        long cursor = 0;
        for (int piece = 0; piece < PIECES_PER_FLUSH && pages.intersects(cursor, Long.MAX_VALUE); piece++) {
            Run run = pages.next(cursor);
            long first = Math.min(run.end(), nextData(source, run.first()));
            int count = (int) Math.min(PIECE_PAGES, run.end() - first);
            ByteBuffer bytes = count == 0 ? ByteBuffer.allocate(0) : read(source, first, count);
            if (bytes == null) {
                break;
            }
            boolean isZero = Zeroes.fill(bytes);
            var _ = run(List.of(target), 0, area -> {
                zero(area, run.first(), isZero ? first + count : first);
                if (!isZero) {
                    area.write(offsetOf(first), bytes, WriteFlag.NONE);
                }
            });
            cursor = first + count;
            copied.add(run.first() * REGION_BYTES, cursor * REGION_BYTES);
        }
        // The flush of a file that was reopened meanwhile does not cover the earlier writes.
        boolean isDurable = !run(List.of(target), 0, BlockDevice::flush).isEmpty()
                && targetArea != null
                && targetArea.equals(target.area());
        if (isDurable) {
            ledger.checks.makeCurrent(target, copied);
        }
        return isDurable && !copied.isEmpty();
    }

    /// Returns the numbers of the stored pages from `first` to before `end` that may not be zero.
    RangeSet dataPages(long first, long end) {
        RangeSet pages = RangeSet.of(first, end);
        if (end - first <= 2) {
            // The caller probably finds these in the cache.
            return pages;
        }
        ChecksumCopy copy = online().stream()
                .filter(it -> !stalePages(it).intersects(first, end))
                .findFirst()
                .orElse(null);
        for (long at = first; copy != null && at < end; ) {
            long data = Math.min(end, nextData(copy, at));
            int count = (int) Math.min(PIECE_PAGES, end - data);
            ByteBuffer bytes = count == 0 ? ByteBuffer.allocate(0) : read(copy, data, count);
            if (bytes == null) {
                break;
            }
            pages.remove(at, Zeroes.fill(bytes) ? data + count : data);
            at = data + count;
        }
        return pages;
    }

    /// Returns the first page from a number on that is not in a hole of a copy.
    private long nextData(ChecksumCopy copy, long from) {
        AtomicLong offset = new AtomicLong(offsetOf(from));
        var _ = run(List.of(copy), 0, area -> offset.set(ExtentLimit.firstData(area, offsetOf(from))));
        return (offset.get() - offsetOf(0)) / PAGE_BYTES;
    }
}
