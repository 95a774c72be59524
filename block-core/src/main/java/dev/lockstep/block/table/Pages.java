package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.TableFlushes;
import dev.lockstep.block.format.CacheShare;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.graph.Step;
import java.nio.ByteBuffer;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// A write-back cache of an image's tables. [#commit] writes the changed entries. Thread-safe.
public final class Pages {
    /// 8 MiB, which maps 64 GiB with 64 KiB clusters.
    private static final int PAGES_MAX = 2048;

    /// Dirty pages cannot be evicted, so they may fill only half of the cache.
    private static final int CHANGED_MAX = PAGES_MAX / 2;

    /// In the mapping log, this bit marks the offset of an entry of the L1 table.
    private static final long UPPER = Long.MIN_VALUE;

    /// A scan reads up to 1 MiB at a time.
    private static final int SCAN_PAGES_MAX = 256;

    /// Guards: which pages are in `pages`, their changes, `l1`, `l2`, `scanPages` and `scanEnd`.
    private final ReentrantLock lock = new ReentrantLock();

    /// Serializes commits.
    private final ReentrantLock committing = new ReentrantLock();

    private final HostFile file;
    private final Page.Form form;
    private final Map<Long, Page> pages = new ConcurrentHashMap<>();
    private final CacheShare share = new CacheShare(Page.BYTES, lock, this::evict);

    /// The dirty pages of the L1 table and of the L2 tables, by file offset.
    private final Map<Long, Page> l1 = new HashMap<>();
    private final Map<Long, Page> l2 = new HashMap<>();

    /// The pages that a commit is writing.
    private Set<Page> committingPages = Set.of();

    /// Whether all changes have been written, though not necessarily synced.
    private volatile boolean clean = true;

    /// The number of pages in the last read of a scan, or 0 outside a scan.
    private int scanPages;

    /// The file offset where that read ended.
    private long scanEnd;

    /// Creates an empty cache for the tables in `file`.
    public Pages(HostFile file, Page.Form form) {
        this.file = file;
        this.form = form;
    }

    /// Returns the entry at a file offset.
    public long entry(long place) throws BlockException {
        return page(place).entry(place);
    }

    /// Returns the page that contains a file offset, loading it if necessary.
    public Page page(long place) throws BlockException {
        Page page = pageNow(place);
        return page == null ? load(place & -Page.BYTES) : page;
    }

    /// Returns the page that contains a file offset if it is cached, otherwise null.
    public @Nullable Page pageNow(long place) {
        return pages.get(place & -Page.BYTES);
    }

    /// Loads a page under the lock, so that contents read before a change cannot enter the cache.
    private Page load(long offset) throws BlockException {
        lock.lock();
        try {
            Page there = pages.get(offset);
            if (there != null) {
                return there;
            }
            if (scanPages > 0) {
                return loadAhead(offset);
            }
            ByteBuffer content = ByteBuffer.allocate(Page.BYTES);
            file.before(Step.L2_LOAD);
            file.read(offset, content);
            Page page = new Page(offset, form, content.flip());
            evictIfFull();
            share.add(offset);
            pages.put(offset, page);
            return page;
        } finally {
            lock.unlock();
        }
    }

    /// Runs lookups with read-ahead, and evicts the clean pages afterwards. Other threads wait.
    public void scan(Preparation lookups) throws BlockException {
        lock.lock();
        try {
            scanPages = 1;
            lookups.run();
        } finally {
            scanPages = 0;
            pages.values().removeIf(this::canGo);
            lock.unlock();
        }
    }

    /// Loads a page for a scan. Each read that continues the previous one is eight times as long.
    private Page loadAhead(long offset) throws BlockException {
        scanPages = offset == scanEnd ? Math.min(8 * scanPages, SCAN_PAGES_MAX) : 1;
        ByteBuffer content = ByteBuffer.allocate(scanPages * Page.BYTES);
        scanEnd = offset + content.capacity();
        file.read(offset, content);
        evictIfFull();
        for (int at = Page.BYTES; at < content.capacity(); at += Page.BYTES) {
            pages.putIfAbsent(offset + at, new Page(offset + at, form, content.slice(at, Page.BYTES)));
        }
        Page page = new Page(offset, form, content.flip());
        pages.put(offset, page);
        return page;
    }

    /// Evicts pages if the cache is full, starting with those not accessed recently.
    private void evictIfFull() {
        if (pages.size() < PAGES_MAX) {
            return;
        }
        for (int round = 0; round < 2 && pages.size() > PAGES_MAX * 3 / 4; round++) {
            pages.values().removeIf(page -> !page.takeUsed() && canGo(page));
        }
    }

    private boolean evict(long offset) {
        return pages.computeIfPresent(offset, (_, page) -> !page.takeUsed() && canGo(page) ? null : page) == null;
    }

    private boolean canGo(Page page) {
        return !l1.containsKey(page.offset()) && !l2.containsKey(page.offset()) && !committingPages.contains(page);
    }

    /// Reserves the space of an entry, so that neither changing nor committing it needs free space.
    public void reserve(long place) throws BlockException {
        if (!page(place).isReserved(place)) {
            lock.lock();
            try {
                Page _ = reservedPage(place);
            } finally {
                lock.unlock();
            }
        }
    }

    /// Called with the lock. A sector that is not reserved has no changes, so no commit is writing it.
    private Page reservedPage(long place) throws BlockException {
        Page page = page(place);
        if (!page.isReserved(place)) {
            file.reserve(place, form.bytes());
            page.markReserved(place);
        }
        return page;
    }

    /// Changes an entry of the L1 table.
    public void setL1(long place, long value) throws BlockException {
        set(true, place, value);
    }

    /// Changes an entry of an L2 table.
    public void setL2(long place, long value) throws BlockException {
        set(false, place, value);
    }

    private void set(boolean isUpper, long place, long value) throws BlockException {
        lock.lock();
        try {
            Page page = reservedPage(place);
            // This comes first, so that a commit cannot find the change logged and the pages clean.
            clean = false;
            file.log().append(isUpper ? place | UPPER : place, page.entry(place), value);
            put(isUpper, page, place, value);
        } finally {
            lock.unlock();
        }
    }

    private void put(boolean isUpper, Page page, long place, long value) {
        (isUpper ? l1 : l2).put(page.offset(), page);
        page.entry(place, value);
    }

    /// Applies the changes of a mapping log in memory, before any other use. A change has an entry's file offset, its
    /// old value and its new one.
    ///
    /// @return false, with nothing changed, if a stored entry has none of its logged values
    public boolean replay(List<MappingLog.Change> changes) throws BlockException {
        Set<Long> unexplained = new HashSet<>();
        for (MappingLog.Change change : changes) {
            long place = change.key() & ~UPPER;
            if (place >= file.size() || place % form.bytes() != 0) {
                return false;
            }
            unexplained.add(place);
        }
        for (MappingLog.Change change : changes) {
            long stored = entry(change.key() & ~UPPER);
            if (stored == change.one() || stored == change.other()) {
                unexplained.remove(change.key() & ~UPPER);
            }
        }
        if (!unexplained.isEmpty()) {
            return false;
        }
        lock.lock();
        try {
            for (MappingLog.Change change : changes) {
                long place = change.key() & ~UPPER;
                put(place != change.key(), page(place), place, change.other());
            }
        } finally {
            lock.unlock();
        }
        clean = false;
        return true;
    }

    /// Returns whether so many pages are dirty that the caller should commit before changing more.
    public boolean isFull() {
        lock.lock();
        try {
            return l1.size() + l2.size() >= CHANGED_MAX || CacheShare.needsCommit(l1.size() + l2.size());
        } finally {
            lock.unlock();
        }
    }

    /// An action that must be durable before table entries or guest data are written.
    @FunctionalInterface
    public interface Preparation {
        /// Runs the action.
        void run() throws BlockException;
    }

    /// Calls [#commit(Preparation)] without a preparation.
    public void commit() throws BlockException {
        commit(() -> {});
    }

    /// Makes all earlier writes and changes durable. Data and L2 tables are synced before the entries
    /// that point to them are written.
    ///
    /// @param preparation is also synced before the entries; skipped if no entry has changed
    public void commit(Preparation preparation) throws BlockException {
        TableFlushes.run(() -> storeChanges(preparation));
    }

    private void storeChanges(Preparation preparation) throws BlockException {
        MappingLog.Position before = file.log().position();
        if (clean) {
            file.sync();
            file.log().committed(before);
            return;
        }
        committing.lock();
        try {
            Map<Page, List<ByteBuffer>> lower = new HashMap<>();
            Map<Page, List<ByteBuffer>> upper = new HashMap<>();
            MappingLog.Position logged = take(lower, upper);
            boolean done = false;
            try {
                preparation.run();
                file.sync();
                write(Step.L2_UPDATE, lower);
                write(Step.L1_UPDATE, upper);
                file.log().committed(logged);
                done = true;
            } finally {
                if (!done) {
                    file.log().clear();
                }
                endCommit(done ? List.of() : upper.keySet(), done ? List.of() : lower.keySet());
            }
        } finally {
            committing.unlock();
        }
    }

    private MappingLog.Position take(Map<Page, List<ByteBuffer>> lower, Map<Page, List<ByteBuffer>> upper) {
        lock.lock();
        try {
            l2.values().forEach(page -> lower.put(page, page.changed()));
            l1.values().forEach(page -> upper.put(page, page.changed()));
            l1.clear();
            l2.clear();
            Set<Page> all = new HashSet<>(lower.keySet());
            all.addAll(upper.keySet());
            committingPages = all;
            return file.log().position();
        } finally {
            lock.unlock();
        }
    }

    private void write(Step step, Map<Page, List<ByteBuffer>> tables) throws BlockException {
        for (Map.Entry<Page, List<ByteBuffer>> each : tables.entrySet()) {
            file.before(step);
            for (ByteBuffer changed : each.getValue()) {
                file.write(each.getKey().offset() + changed.position(), changed);
            }
        }
        if (!tables.isEmpty()) {
            file.sync();
        }
    }

    /// Ends a commit. The given pages could not be written and become dirty again.
    private void endCommit(Collection<Page> upper, Collection<Page> lower) {
        lock.lock();
        try {
            committingPages = Set.of();
            upper.forEach(page -> l1.put(page.offset(), page));
            lower.forEach(page -> l2.put(page.offset(), page));
            clean = l1.isEmpty() && l2.isEmpty();
        } finally {
            lock.unlock();
        }
    }

    /// Drops all pages, and their changes.
    public void forget() {
        lock.lock();
        try {
            pages.clear();
            l1.clear();
            l2.clear();
        } finally {
            lock.unlock();
        }
    }
}
