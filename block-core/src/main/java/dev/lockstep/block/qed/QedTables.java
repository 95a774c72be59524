package dev.lockstep.block.qed;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.table.BlockMap;
import dev.lockstep.block.table.Page;
import dev.lockstep.block.table.Pages;
import dev.lockstep.block.table.Run;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The tables and allocator of an open QED image; see "Tables" in qed_spec.txt.
///
/// Each entry is validated when it is used, so it can never point outside the file, into the header or
/// into the L1 table.
final class QedTables implements BlockMap {
    /// An L2 entry of a cluster that reads as zeroes.
    static final long ZERO = 1;

    /// The backing file name alternates between the end of the fields and this offset, so that a new
    /// name never overwrites the current one.
    private static final int OTHER_NAME_OFFSET = 2048;

    /// Guards: `header`, `end`, and the creation of L2 tables.
    private final ReentrantLock lock = new ReentrantLock();

    private final HostFile file;
    private final Pages pages;
    private volatile Header header;

    /// The file offset of the next allocation. Nothing after it is in use.
    private volatile long end;

    /// The virtual disk size. During growth it is updated before the header.
    private volatile long size;

    QedTables(HostFile file, Header header) {
        this.file = file;
        this.header = header;
        size = header.size();
        pages = new Pages(file, new Page.Form(Long.BYTES, ByteOrder.LITTLE_ENDIAN));
        end = header.clusterEnd(file.size());
    }

    Header header() {
        return header;
    }

    @Override
    public long size() {
        return size;
    }

    void setSize(long bytes) {
        size = bytes;
    }

    @Override
    public long blockBytes() {
        return header.clusterBytes();
    }

    @Override
    public Run lookup(long guest, long max) throws BlockException {
        long table = pages.entry(header.l1Entry(guest));
        long rest = Math.min(max, restOfTable(guest));
        if (table == 0) {
            return new Run(Run.Kind.UNALLOCATED, 0, rest);
        }
        checkTable(table, guest);
        long place = table + header.l2Entry(guest);
        return run(pages.page(place), place, guest, rest);
    }

    @Override
    public @Nullable Run lookupNow(long guest, long max) throws BlockException {
        long l1Place = header.l1Entry(guest);
        Page upper = pages.pageNow(l1Place);
        if (upper == null) {
            return null;
        }
        long table = upper.entry(l1Place);
        long rest = Math.min(max, restOfTable(guest));
        if (table == 0) {
            return new Run(Run.Kind.UNALLOCATED, 0, rest);
        }
        checkTable(table, guest);
        long place = table + header.l2Entry(guest);
        Page page = pages.pageNow(place);
        return page == null ? null : run(page, place, guest, rest);
    }

    @Override
    public void scan(Pages.Preparation lookups) throws BlockException {
        pages.scan(lookups);
    }

    @Override
    public boolean replay(List<MappingLog.Change> changes) throws BlockException {
        return changes.stream().allMatch(change -> change.other() < end) && pages.replay(changes);
    }

    private long restOfTable(long guest) {
        return header.tableCoverage() - (guest & (header.tableCoverage() - 1));
    }

    private Run run(Page page, long place, long guest, long max) throws BlockException {
        long first = page.entry(place);
        boolean data = first != 0 && first != ZERO;
        long cluster = header.clusterBytes();
        if (data && !header.isPlace(first, cluster, end)) {
            throw file.corrupt("the L2 entry for guest offset 0x%x is invalid: 0x%x".formatted(guest, first));
        }
        long inside = guest - header.clusterStart(guest);
        long length = cluster - inside;
        long next = first;
        for (long at = place + Long.BYTES; length < max && at % Page.BYTES != 0; at += Long.BYTES) {
            next += data ? cluster : 0;
            if (page.entry(at) != next || (data && !header.isPlace(next, cluster, end))) {
                break;
            }
            length += cluster;
        }
        length = Math.min(length, max);
        if (data) {
            return new Run(Run.Kind.DATA, first + inside, length);
        }
        return new Run(first == 0 ? Run.Kind.UNALLOCATED : Run.Kind.ZERO, 0, length);
    }

    private void checkTable(long table, long guest) throws BlockException {
        if (!header.isPlace(table, header.tableBytes(), end)) {
            throw file.corrupt("the L1 entry for guest offset 0x%x is invalid: 0x%x".formatted(guest, table));
        }
    }

    @Override
    public boolean marksZeroes() {
        return true;
    }

    @Override
    public void setZero(long guest) throws BlockException {
        set(guest, ZERO);
    }

    @Override
    public void set(long guest, long entry) throws BlockException {
        pages.setL2(entryOffset(guest), entry);
    }

    @Override
    public void reserve(long guest) throws BlockException {
        pages.reserve(entryOffset(guest));
    }

    /// Returns the file offset of a cluster's L2 entry, and creates its table if that is missing.
    private long entryOffset(long guest) throws BlockException {
        long place = header.l1Entry(guest);
        long table = pages.entry(place);
        if (table == 0) {
            lock.lock();
            try {
                table = pages.entry(place);
                if (table == 0) {
                    pages.reserve(place);
                    table = allocate(header.tableClusters());
                    pages.setL1(place, table);
                }
            } finally {
                lock.unlock();
            }
        }
        checkTable(table, guest);
        return table + header.l2Entry(guest);
    }

    @Override
    public boolean deallocate(long place, long bytes) {
        lock.lock();
        try {
            boolean isLast = place + bytes == end;
            if (isLast) {
                end = place;
            }
            return isLast;
        } finally {
            lock.unlock();
        }
    }

    /// Mapped clusters are never freed.
    @Override
    public long allocate(long clusters) throws BlockException {
        lock.lock();
        try {
            long start = end;
            long bytes = clusters << header.clusterBits();
            if (start > Long.MAX_VALUE / 2 - bytes) {
                throw new BlockException(Kind.NO_SPACE, "%s: the file cannot grow".formatted(file.description()));
            }
            file.growZeroed(start, bytes);
            end = start + bytes;
            return start;
        } finally {
            lock.unlock();
        }
    }

    /// Sets the need-check flag, and commits if too many table pages are dirty.
    @Override
    public void beforeChange() throws BlockException {
        String damage = file.damage();
        if (damage != null) {
            throw file.corrupt(damage);
        }
        markUnchecked();
        if (pages.isFull()) {
            pages.commit();
        }
    }

    private void markUnchecked() throws BlockException {
        if (header.has(Header.NEED_CHECK)) {
            return;
        }
        lock.lock();
        try {
            if (!header.has(Header.NEED_CHECK)) {
                put(header.with(Header.NEED_CHECK, true).withSize(header.size()));
            }
        } finally {
            lock.unlock();
        }
    }

    /// Durably writes the header fields, which are in one sector.
    private void put(Header changed) throws BlockException {
        file.write(0, changed.encode());
        file.sync();
        header = changed;
    }

    @Override
    public void commit() throws BlockException {
        pages.commit();
    }

    /// Durably records a new disk size. No request may be in flight.
    void resize(long bytes) throws BlockException {
        pages.commit();
        put(header.withSize(bytes));
    }

    /// Durably records a new backing file. No request may be in flight.
    void changeBacking(@Nullable String name, boolean raw) throws BlockException {
        Header old = header;
        Header changed = header.withBacking(name, raw);
        byte[] bytes = changed.nameBytes();
        if (bytes.length > Header.NAME_BYTES_MAX) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: the backing file name is longer than %d bytes"
                            .formatted(file.description(), Header.NAME_BYTES_MAX));
        }
        if (bytes.length > 0) {
            boolean there = header.nameOffset() >= OTHER_NAME_OFFSET;
            changed = changed.withNameAt(there ? Header.BYTES : OTHER_NAME_OFFSET);
            file.write(changed.nameOffset(), ByteBuffer.wrap(bytes));
            file.sync();
        }
        put(changed);
        // The old name may contain a password. At any other offset it could overlap the new name.
        if (old.nameOffset() == Header.BYTES || old.nameOffset() == OTHER_NAME_OFFSET) {
            file.write(old.nameOffset(), ByteBuffer.allocate(old.nameBytes().length));
        }
    }

    /// Deallocates all clusters. No request may be in flight. A crash leaves the old contents or none.
    void makeEmpty() throws BlockException {
        beforeChange();
        pages.commit();
        file.zero(header.l1Offset(), header.tableBytes(), WriteFlag.NONE);
        file.sync();
        pages.forget();
        if (file.gate().device() instanceof Resizable) {
            end = header.l1Offset() + header.tableBytes();
            file.gate().resize(end);
        }
    }

    /// Clears the need-check flag.
    @Override
    public void close() throws BlockException {
        if (!header.has(Header.NEED_CHECK) || file.damage() != null) {
            file.sync();
            return;
        }
        pages.commit();
        if (file.size() > end && file.gate().device() instanceof Resizable) {
            file.gate().resize(end);
        }
        put(header.with(Header.NEED_CHECK, false));
    }
}
