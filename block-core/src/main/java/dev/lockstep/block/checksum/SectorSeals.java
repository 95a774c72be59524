package dev.lockstep.block.checksum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.checksum.ChecksumFile.PAGE_BLOCKS;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Arrays;
import java.util.function.LongPredicate;
import java.util.stream.LongStream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A CRC-32C for each sector of a member's checksums, in a table that follows them. Thread-safe.
///
/// An image that has dropped a write and a checksum that is damaged cause the same mismatch. Only the seal tells them
/// apart. A seal never fails a request: after an I/O error, the table is not used until the next start.
///
/// The caller has locked the pages that it passes.
final class SectorSeals {
    /// The number of checksums in a sector.
    static final int SECTOR_BLOCKS = SECTOR_BYTES / Integer.BYTES;

    static final int PAGE_SECTORS = PAGE_BLOCKS / SECTOR_BLOCKS;

    private static final int PAGE_BYTES = PAGE_SECTORS * SECTOR_BYTES;
    private static final int PAGE_SEAL_BYTES = PAGE_SECTORS * Integer.BYTES;
    private static final int STEP_PAGES = 4096;

    /// The value in the table for [Seal#MISSING].
    static final int NO_SEAL = -1;

    /// The bit that is inverted when a seal is stored as [Seal#BROKEN].
    private static final int BROKEN_BIT = 1;

    private static final Logger LOG = LoggerFactory.getLogger(SectorSeals.class);

    /// What is known about the checksums of a sector.
    enum Seal {
        INTACT,
        /// They were stored without a seal, and have not been compared with the image since.
        MISSING,
        /// They have not matched their seal, and have not been compared with the image since.
        BROKEN
    }

    private final HostFile file;

    /// The numbers of the sectors that have been read and are not intact. Guarded by `this`.
    private final RangeSet missing = new RangeSet();

    private final RangeSet broken = new RangeSet();

    /// The blocks of sectors that are not intact whose checksums have been replaced since. Guarded by `this`.
    private final RangeSet written = new RangeSet();

    /// Returns whether a block is known to be bad. It does not block.
    volatile LongPredicate isBad = _ -> false;

    /// The number of pages of checksums, which the table follows; 0 while it is not in use.
    private volatile long pages;

    SectorSeals(HostFile file) {
        this.file = file;
    }

    /// Returns the position of a page's seals in a file with some pages.
    private static long position(long pageCount, long page) {
        return ChecksumHeader.BYTES + pageCount * PAGE_BYTES + page * PAGE_SEAL_BYTES;
    }

    /// Begins to use the table, before any page is read.
    ///
    /// @param isMaintained whether the table describes the present checksums. Otherwise it is durably replaced
    void open(long blocks, boolean isMaintained) {
        long count = Math.ceilDiv(blocks, PAGE_BLOCKS);
        try {
            if (!isMaintained || file.size() < position(count, count)) {
                create(count);
                markMissing(count);
                file.sync();
            }
            pages = count;
        } catch (BlockException e) {
            disable(e);
        }
    }

    private void create(long count) throws BlockException {
        file.grow(position(count, count));
        file.zero(position(count, 0), count * PAGE_SEAL_BYTES, WriteFlag.UNMAP);
    }

    private void markMissing(long count) throws BlockException {
        byte[] marks = new byte[STEP_PAGES * PAGE_SEAL_BYTES];
        Arrays.fill(marks, (byte) NO_SEAL);
        for (long page = 0, step; page < count; page += step) {
            Extent next = ExtentLimit.first(
                    file.gate(), ChecksumHeader.BYTES + page * PAGE_BYTES, (count - page) * PAGE_BYTES);
            step = next.kind() == Extent.Kind.DATA ? 0 : next.length() / PAGE_BYTES;
            if (step == 0) {
                step = Math.min(STEP_PAGES, Math.ceilDiv(next.length(), PAGE_BYTES));
                file.write(position(count, page), ByteBuffer.wrap(marks, 0, (int) step * PAGE_SEAL_BYTES));
            }
        }
    }

    /// Moves the table behind the checksums of an image that has grown. The caller has locked all pages.
    ///
    /// @return whether the file may have changed
    boolean grow(long blocks) {
        long before = pages;
        long count = Math.ceilDiv(blocks, PAGE_BLOCKS);
        if (before == 0 || count <= before) {
            return false;
        }
        try {
            file.grow(position(count, count));
            ByteBuffer seals = ByteBuffer.allocate(STEP_PAGES * PAGE_SEAL_BYTES);
            ByteBuffer replaced = ByteBuffer.allocate(seals.capacity());
            // The two places may overlap. Equal parts are skipped, which keeps the holes.
            for (long end = count, page; end > 0; end = page) {
                page = Math.max(end > before ? before : 0, end - STEP_PAGES);
                int length = (int) (end - page) * PAGE_SEAL_BYTES;
                if (page < before) {
                    file.read(position(before, page), seals.slice(0, length));
                }
                file.read(position(count, page), replaced.slice(0, length));
                if (!seals.slice(0, length).equals(replaced.slice(0, length))) {
                    file.write(position(count, page), seals.slice(0, length));
                }
            }
            long vacated = Math.min(position(before, before), position(count, 0)) - position(before, 0);
            file.zero(position(before, 0), vacated, WriteFlag.UNMAP);
            pages = count;
        } catch (BlockException e) {
            disable(e);
        }
        return true;
    }

    private void disable(BlockException cause) {
        pages = 0;
        LOG.warn("damaged checksums are not told from damaged data until the next start: {}", cause.getMessage());
    }

    /// Whether the table describes every page that has been written.
    boolean isMaintained() {
        return pages > 0;
    }

    private static int compute(ByteBuffer page, int sector) {
        return ChecksumFile.checksum(page.slice(sector * SECTOR_BYTES, SECTOR_BYTES), 0);
    }

    /// Checks a page that has been read. Returns false if that would block and may not.
    boolean check(long number, ByteBuffer page, boolean mayBlock) {
        long count = pages;
        if (number >= count) {
            return true;
        }
        ByteBuffer seals = ByteBuffer.allocate(PAGE_SEAL_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        try {
            if (mayBlock) {
                file.read(position(count, number), seals);
            } else if (!file.readNow(position(count, number), seals)) {
                return false;
            }
        } catch (BlockException e) {
            disable(e);
            Arrays.fill(seals.array(), (byte) NO_SEAL);
        }
        for (int sector = 0; sector < PAGE_SECTORS; sector++) {
            int stored = seals.getInt(sector * Integer.BYTES);
            int computed = compute(page, sector);
            Seal mismatch = stored != NO_SEAL ? Seal.BROKEN : computed == 0 ? Seal.INTACT : Seal.MISSING;
            long first = number * PAGE_SECTORS + sector;
            if (stored != (computed ^ BROKEN_BIT) || of(first) != Seal.BROKEN) {
                // Otherwise the sector is as it was stored, so its new checksums are still right.
                set(first, first + 1, stored == computed ? Seal.INTACT : mismatch);
            }
        }
        return true;
    }

    /// Stores the seals of a page that has been written. Returns false if that would block and may not.
    boolean store(long number, ByteBuffer page, boolean mayBlock) {
        long count = pages;
        if (number >= count) {
            return true;
        }
        ByteBuffer seals = ByteBuffer.allocate(PAGE_SEAL_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        for (int sector = 0; sector < PAGE_SECTORS; sector++) {
            sealIfWritten(number * PAGE_SECTORS + sector);
            seals.putInt(
                    switch (of(number * PAGE_SECTORS + sector)) {
                        case INTACT -> compute(page, sector);
                        case MISSING -> NO_SEAL;
                        case BROKEN -> compute(page, sector) ^ BROKEN_BIT;
                    });
        }
        try {
            if (!mayBlock) {
                return file.writeNow(position(count, number), seals.flip());
            }
            file.write(position(count, number), seals.flip());
        } catch (BlockException e) {
            disable(e);
        }
        return true;
    }

    /// Records that the blocks from `first` to before `end` have new checksums. A repair does not count in a sector
    /// without a seal, because [#sealIfWritten] would then seal other checksums that may be damaged too.
    void noteWrite(long first, long end) {
        synchronized (this) {
            long firstSector = first / SECTOR_BLOCKS;
            long endSector = Math.ceilDiv(end, SECTOR_BLOCKS);
            if (missing.intersects(firstSector, endSector) || broken.intersects(firstSector, endSector)) {
                LongStream.range(first, end)
                        .filter(block -> switch (of(block / SECTOR_BLOCKS)) {
                            case INTACT -> false;
                            case MISSING -> !isBad.test(block);
                            case BROKEN -> true;
                        })
                        .forEach(block -> written.add(block, block + 1));
            }
        }
    }

    /// Gives a sector its first seal if it has new checksums, so that a dropped write is recognised after a restart
    /// too. A sector in which an older checksum does not match stays in doubt.
    private void sealIfWritten(long sector) {
        synchronized (this) {
            long first = sector * SECTOR_BLOCKS;
            if (written.intersects(first, first + SECTOR_BLOCKS)
                    && of(sector) == Seal.MISSING
                    && LongStream.range(first, first + SECTOR_BLOCKS)
                            .noneMatch(block -> isBad.test(block) && !written.intersects(block, block + 1))) {
                set(sector, sector + 1, Seal.INTACT);
            }
        }
    }

    /// Returns what is known about the checksum of a block whose page has been read.
    Seal ofBlock(long block) {
        synchronized (this) {
            return written.intersects(block, block + 1) ? Seal.INTACT : of(block / SECTOR_BLOCKS);
        }
    }

    /// Records that the pages from `first` to before `end` have been zeroed.
    void zero(long first, long end) {
        long count = pages;
        set(first * PAGE_SECTORS, end * PAGE_SECTORS, Seal.INTACT);
        try {
            if (end <= count) {
                file.zero(position(count, first), (end - first) * PAGE_SEAL_BYTES, WriteFlag.UNMAP);
            }
        } catch (BlockException e) {
            disable(e);
        }
    }

    /// Returns what is known about a sector whose page has been read.
    Seal of(long sector) {
        synchronized (this) {
            if (broken.intersects(sector, sector + 1)) {
                return Seal.BROKEN;
            }
            return missing.intersects(sector, sector + 1) ? Seal.MISSING : Seal.INTACT;
        }
    }

    /// Sets what the next [#store] records for the sectors from `first` to before `end`.
    void set(long first, long end, Seal seal) {
        synchronized (this) {
            missing.remove(first, end);
            broken.remove(first, end);
            if (seal != Seal.MISSING) {
                written.remove(first * SECTOR_BLOCKS, end * SECTOR_BLOCKS);
            }
            if (seal != Seal.INTACT) {
                (seal == Seal.BROKEN ? broken : missing).add(first, end);
            }
        }
    }

    /// Returns the first sector from one on that is known not to be intact, or [Long#MAX_VALUE].
    long nextDoubted(long from) {
        synchronized (this) {
            return Math.min(broken.next(from).first(), missing.next(from).first());
        }
    }
}
