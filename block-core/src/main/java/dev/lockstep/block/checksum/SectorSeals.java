package dev.lockstep.block.checksum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.checksum.ChecksumFile.PAGE_BLOCKS;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Arrays;
import java.util.BitSet;
import java.util.function.LongPredicate;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A CRC-32C for each sector of a member's checksums, in a table that follows them. Thread-safe.
///
/// An image that has dropped a write and a checksum that is damaged cause the same mismatch. Only the seal tells them
/// apart, so a checksum is trusted unless its seal shows damage. The table also records which checksums are in doubt,
/// because a later write replaces only some of a sector's. `docs/design/checksums.md` has the format.
///
/// A seal never fails a request: after an I/O error, the table is not used until the next start.
///
/// The caller has locked the pages that it passes.
final class SectorSeals {
    /// The number of checksums in a sector.
    static final int SECTOR_BLOCKS = SECTOR_BYTES / Integer.BYTES;

    static final int PAGE_SECTORS = PAGE_BLOCKS / SECTOR_BLOCKS;

    private static final int PAGE_BYTES = PAGE_SECTORS * SECTOR_BYTES;
    private static final int MASK_BYTES = SECTOR_BLOCKS / Byte.SIZE;

    /// A sector's CRC, the kind of its doubt or 0, and a bit for each checksum in doubt.
    private static final int SEAL_BYTES = Integer.BYTES + 1 + MASK_BYTES;

    /// The seals of a page, and their own CRC.
    private static final int PAGE_SEAL_BYTES = PAGE_SECTORS * SEAL_BYTES + Integer.BYTES;

    private static final byte BROKEN_KIND = 1;
    private static final byte UNKNOWN_KIND = 2;

    private static final int STEP_PAGES = 1024;

    /// The byte that fills the seals of a page that has none yet. Erased media read as other values.
    static final byte NO_SEAL = 0x4e;

    private static final Logger LOG = LoggerFactory.getLogger(SectorSeals.class);

    /// What is known about a checksum.
    enum Seal {
        /// Nothing indicates damage.
        INTACT,
        /// Its sector has not matched a valid seal, and it has been neither replaced nor compared with the image since.
        BROKEN,
        /// Its seal was damaged itself, so only the image can show whether the damage has also hit the checksum.
        UNKNOWN
    }

    /// The result of [#check].
    enum Outcome {
        WOULD_BLOCK,
        CURRENT,
        /// The page needs new seals.
        OUTDATED
    }

    private final HostFile file;

    /// The blocks whose page has been read, and whose checksum is not intact. Guarded by `this`.
    private final RangeSet broken = new RangeSet();

    private final RangeSet unknown = new RangeSet();

    /// Returns whether a sector's checksums may have been changing at a crash, which can leave its seal outdated. It
    /// does not block.
    volatile LongPredicate mayBeTorn = _ -> false;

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
                // The kernel does not complete a partly written page of its cache for a non-blocking read.
                file.read(position(count, 0) - 1, ByteBuffer.allocate(2));
                file.read(position(count, count) - 1, ByteBuffer.allocate(1));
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
        Arrays.fill(marks, NO_SEAL);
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

    /// Returns the CRC of a page's seals, which also identifies the page.
    private static int computeOwn(long number, ByteBuffer seals) {
        return ChecksumFile.checksum(seals.slice(0, PAGE_SECTORS * SEAL_BYTES), 0) ^ (int) ~number;
    }

    /// Checks a page that has been read.
    Outcome check(long number, ByteBuffer page, boolean mayBlock) {
        long count = pages;
        if (number >= count) {
            return Outcome.CURRENT;
        }
        ByteBuffer seals = ByteBuffer.allocate(PAGE_SEAL_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        try {
            if (mayBlock) {
                file.read(position(count, number), seals);
            } else if (!readNow(position(count, number), seals)) {
                return Outcome.WOULD_BLOCK;
            }
        } catch (BlockException e) {
            disable(e);
            return Outcome.CURRENT;
        }
        boolean isValid = seals.getInt(PAGE_SECTORS * SEAL_BYTES) == computeOwn(number, seals);
        if (!isValid && isFilled(seals.array(), NO_SEAL)) {
            return Outcome.OUTDATED;
        }
        boolean isHole = !isValid && isFilled(seals.array(), (byte) 0);
        Outcome outcome = Outcome.CURRENT;
        for (int index = 0; index < PAGE_SECTORS; index++) {
            long sector = number * PAGE_SECTORS + index;
            if (isValid) {
                loadDoubts(sector, seals.slice(index * SEAL_BYTES + Integer.BYTES, 1 + MASK_BYTES));
            }
            if (!(isValid || isHole) || seals.getInt(index * SEAL_BYTES) != compute(page, index)) {
                outcome = Outcome.OUTDATED;
                if (!mayBeTorn.test(sector)) {
                    set(sector * SECTOR_BLOCKS, (sector + 1) * SECTOR_BLOCKS, isValid ? Seal.BROKEN : Seal.UNKNOWN);
                }
            }
        }
        return outcome;
    }

    /// A file declines a non-blocking request unless its buffer is direct.
    private boolean readNow(long position, ByteBuffer seals) throws BlockException {
        ByteBuffer direct = CopyBuffers.take().limit(PAGE_SEAL_BYTES);
        try {
            boolean isRead = file.readNow(position, direct);
            seals.put(0, direct, 0, PAGE_SEAL_BYTES);
            return isRead;
        } finally {
            CopyBuffers.giveBack(direct);
        }
    }

    private boolean writeNow(long position, ByteBuffer seals) throws BlockException {
        ByteBuffer direct = CopyBuffers.take();
        try {
            return file.writeNow(position, direct.put(seals).flip());
        } finally {
            CopyBuffers.giveBack(direct);
        }
    }

    private static boolean isFilled(byte[] bytes, byte value) {
        return bytes[0] == value && Arrays.equals(bytes, 0, bytes.length - 1, bytes, 1, bytes.length);
    }

    private void loadDoubts(long sector, ByteBuffer stored) {
        byte kind = stored.get();
        if (kind != 0) {
            Seal seal = kind == BROKEN_KIND ? Seal.BROKEN : Seal.UNKNOWN;
            long first = sector * SECTOR_BLOCKS;
            BitSet.valueOf(stored).stream().forEach(index -> set(first + index, first + index + 1, seal));
        }
    }

    private void storeDoubts(long sector, ByteBuffer target) {
        long first = sector * SECTOR_BLOCKS;
        long end = first + SECTOR_BLOCKS;
        synchronized (this) {
            boolean isBroken = broken.intersects(first, end);
            if (isBroken || unknown.intersects(first, end)) {
                BitSet mask = new BitSet();
                for (Run run : (isBroken ? broken : unknown).within(first, end).runs()) {
                    mask.set((int) (run.first() - first), (int) (run.end() - first));
                }
                target.put(isBroken ? BROKEN_KIND : UNKNOWN_KIND).put(mask.toByteArray());
            }
        }
    }

    /// Stores the seals of a page that has been written. Returns false if that would block and may not.
    boolean store(long number, ByteBuffer page, boolean mayBlock) {
        long count = pages;
        if (number >= count) {
            return true;
        }
        ByteBuffer seals = ByteBuffer.allocate(PAGE_SEAL_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        for (int index = 0; index < PAGE_SECTORS; index++) {
            seals.position(index * SEAL_BYTES).putInt(compute(page, index));
            storeDoubts(number * PAGE_SECTORS + index, seals);
        }
        seals.putInt(PAGE_SECTORS * SEAL_BYTES, computeOwn(number, seals)).rewind();
        try {
            if (!mayBlock) {
                return writeNow(position(count, number), seals);
            }
            file.write(position(count, number), seals);
        } catch (BlockException e) {
            disable(e);
        }
        return true;
    }

    /// Records that the pages from `first` to before `end` have been zeroed.
    void zero(long first, long end) {
        long count = pages;
        boolean _ = trust(first * PAGE_BLOCKS, end * PAGE_BLOCKS);
        try {
            if (end <= count) {
                file.zero(position(count, first), (end - first) * PAGE_SEAL_BYTES, WriteFlag.UNMAP);
            }
        } catch (BlockException e) {
            disable(e);
        }
    }

    /// Returns what is known about the checksum of a block whose page has been read.
    Seal of(long block) {
        synchronized (this) {
            if (broken.intersects(block, block + 1)) {
                return Seal.BROKEN;
            }
            return unknown.intersects(block, block + 1) ? Seal.UNKNOWN : Seal.INTACT;
        }
    }

    /// Records that the checksums of the blocks from `first` to before `end` are right, and returns whether any of
    /// them was in doubt.
    boolean trust(long first, long end) {
        synchronized (this) {
            return broken.remove(first, end) + unknown.remove(first, end) > 0;
        }
    }

    private void set(long first, long end, Seal seal) {
        synchronized (this) {
            boolean _ = trust(first, end);
            if (seal != Seal.INTACT) {
                (seal == Seal.BROKEN ? broken : unknown).add(first, end);
            }
        }
    }

    /// Decides on the [Seal#UNKNOWN] checksums of a sector.
    void resolve(long sector, Seal seal) {
        long first = sector * SECTOR_BLOCKS;
        synchronized (this) {
            unknown.within(first, first + SECTOR_BLOCKS).runs().forEach(run -> set(run.first(), run.end(), seal));
        }
    }

    /// Returns the first sector from one on that is known to have a checksum in doubt, or [Long#MAX_VALUE].
    long nextDoubted(long from) {
        synchronized (this) {
            long block = Math.min(
                    broken.next(from * SECTOR_BLOCKS).first(),
                    unknown.next(from * SECTOR_BLOCKS).first());
            return block == Long.MAX_VALUE ? block : block / SECTOR_BLOCKS;
        }
    }
}
