package dev.lockstep.block.intent;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.BitSet;
import java.util.OptionalLong;
import java.util.UUID;
import java.util.function.LongPredicate;
import java.util.stream.IntStream;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The file of a write-intent bitmap: a durable record of the regions in which a disk may differ from its replica.
/// Only these need to be resynchronised after a crash.
///
/// A region is marked before the first write to it reaches the disk, which costs that write a sync. The caller
/// clears the mark once the replica has caught up. A clear that is lost only causes an extra comparison. The file
/// does not distinguish [Reservations] from marks.
///
/// The marks are relative to one generation of the replica ([#baseline]). Any other replica may differ everywhere.
///
/// **Format** (little-endian). The 4 KiB header holds "LSREGION", the version, the disk size, the baseline (16
/// bytes), a CRC-32C of the other fields, and the start offsets of further disks if several are concatenated. Its last
/// 512 bytes are the owner's note. Each following 512-byte sector holds the bits of 4032 regions, lowest first, and 8
/// bytes with a CRC-32C of those bits and the sector's index. If a sector's checksum fails, after a torn write or
/// damage, all its regions count as marked. Version 1 had no sector checksums and is converted on opening.
public final class WriteIntentFile implements Closeable {
    /// The size of a region.
    public static final int REGION_BYTES = 4 << 20;

    /// The baseline of a log that refers to no replica.
    public static final UUID NOTHING = new UUID(0, 0);

    private static final long MAGIC = 0x4e4f_4947_4552_534cL;
    private static final long VERSION = 2;
    private static final long VERSION_WITHOUT_CHECKSUMS = 1;
    private static final int PAGE_BYTES = 4096;
    private static final int SECTOR_BITS = (SECTOR_BYTES - Long.BYTES) * Byte.SIZE;
    private static final int PAGE_BITS = PAGE_BYTES / SECTOR_BYTES * SECTOR_BITS;
    private static final int CHECKED_BYTES = 5 * Long.BYTES;
    private static final int SIZE_AT = 2 * Long.BYTES;
    private static final int STARTS_AT = CHECKED_BYTES + Long.BYTES;
    private static final int NOTE_AT = PAGE_BYTES - SECTOR_BYTES;

    /// The start of a drive, where partition tables, file systems and RAID members have a signature.
    private static final int SIGNATURE_BYTES = 1 << 20;

    private static final Logger LOG = LoggerFactory.getLogger(WriteIntentFile.class);

    private final Gate file;
    private final long diskBytes;
    private final long[] starts;

    /// The marks in memory, which the file is to receive.
    private final ClusterBitmap marked;

    /// The regions whose marks are on stable storage.
    private final ClusterBitmap durable;

    /// The regions written since the last call of [#isIdle] for them.
    private final ClusterBitmap written;

    /// The pages that must be written. Set after the marks in them change.
    private final ClusterBitmap changed;

    private final Reservations reservations;
    private final Flusher flusher = Flusher.retrying(this::store);
    private volatile UUID baseline = NOTHING;

    private WriteIntentFile(BlockDevice file, long diskBytes, long[] starts) {
        this.starts = starts.clone();
        this.file = new Gate(file);
        this.diskBytes = diskBytes;

        long regions = Math.ceilDiv(diskBytes, (long) REGION_BYTES);
        marked = new ClusterBitmap(regions);
        durable = new ClusterBitmap(regions);
        written = new ClusterBitmap(regions);
        reservations = new Reservations(regions);
        changed = new ClusterBitmap(Math.ceilDiv(regions, (long) PAGE_BITS));
    }

    /// Opens a disk's log, or creates one with all regions marked. If the disk has grown, the new part is marked.
    ///
    /// @param starts the offsets of the second and later disks, if several are concatenated
    /// @throws BlockException also if the file is not a write-intent bitmap
    public static WriteIntentFile open(Path path, long diskBytes, long... starts) throws BlockException {
        PageCache.evict(path);
        FileOptions options = FileOptions.of(path);
        boolean isNew = !Files.exists(path);
        FileDevice file = isNew ? FileDevice.create(options, 0) : FileDevice.open(options);
        if (isNew) {
            SideFiles.inheritAccess(path);
        }
        boolean opened = false;
        try {
            // An image may begin with zeroes too, whereas a reused drive has old data after its signatures.
            ByteBuffer _ = readHeader(file, Files.isRegularFile(path) ? file.size() : SIGNATURE_BYTES);
            if (file.size() < fileBytes(diskBytes)) {
                file.resize(fileBytes(diskBytes));
            }
            WriteIntentFile log = open(file, diskBytes, starts);
            opened = true;
            return log;
        } finally {
            if (!opened) {
                file.close();
            }
        }
    }

    /// Opens a log on a device of at least `fileBytes`, and takes ownership of the device.
    public static WriteIntentFile open(BlockDevice file, long diskBytes, long... starts) throws BlockException {
        ByteBuffer header = readHeader(file, PAGE_BYTES);
        WriteIntentFile log = new WriteIntentFile(file, diskBytes, starts);
        log.baseline = log.baseline(header);
        if (log.baseline.equals(NOTHING)) {
            log.rebase(NOTHING);
            return log;
        }
        UUID copy = log.baseline;
        long regions = Math.ceilDiv(header.getLong(SIZE_AT), (long) REGION_BYTES);
        boolean converts = header.getLong(Long.BYTES) == VERSION_WITHOUT_CHECKSUMS;
        log.load(regions, !converts);
        if (converts) {
            // A crash while the pages change their layout leaves a log without a baseline.
            log.disown();
        }
        if (converts || header.getLong(SIZE_AT) < diskBytes) {
            log.grow(log.bounds(header));
            log.name(copy);
        }
        return log;
    }

    /// Marks the ranges that disks have gained and the new positions of marked regions. The old marks stay, so this
    /// can be repeated after a crash.
    private void grow(long[] before) throws BlockException {
        long[] now = bounds(header(baseline));
        for (int disk = starts.length; disk >= 0; disk--) {
            long moved = now[disk] - before[disk];
            long end = before[disk + 1];
            long last = Math.ceilDiv(end, REGION_BYTES);
            long first = durable.nextSet(before[disk] / REGION_BYTES, last);
            for (long after; first < last; first = durable.nextSet(after, last)) {
                after = durable.nextClear(first, last);
                note(Math.max(before[disk], first * REGION_BYTES) + moved, Math.min(end, after * REGION_BYTES) + moved);
            }
            note(end + moved, now[disk + 1]);
        }
        changed.set(0, changed.size());
        flush();
        durable.setAll(marked);
    }

    private void note(long offset, long end) {
        if (offset < end) {
            marked.set(offset / REGION_BYTES, Math.ceilDiv(end, REGION_BYTES));
        }
    }

    /// The start offset of each disk in a header, followed by the end of the last.
    private long[] bounds(ByteBuffer header) {
        long[] bounds = new long[starts.length + 2];
        for (int disk = 0; disk < starts.length; disk++) {
            bounds[disk + 1] = header.getLong(STARTS_AT + disk * Long.BYTES);
        }
        bounds[starts.length + 1] = header.getLong(SIZE_AT);
        return bounds;
    }

    /// Reads the header and checks its magic. A new file, whose first `blankBytes` are zero, yields zeroes.
    private static ByteBuffer readHeader(BlockDevice file, long blankBytes) throws BlockException {
        ByteBuffer header = page();
        file.read(0, header.limit((int) Math.min(PAGE_BYTES, file.size())));
        if (header.clear().getLong() != MAGIC && !isBlank(file, blankBytes) && !hasIntactMarks(file)) {
            throw new BlockException(
                    Kind.INVALID,
                    ("%s is not a write-intent bitmap: check the path, or move the file away;"
                                    + " to reuse a device and lose its data, zero its first MiB")
                            .formatted(file.description()));
        }
        return header;
    }

    private static boolean isBlank(BlockDevice file, long bytes) throws BlockException {
        long end = Math.min(bytes, file.size());
        ByteBuffer data = ByteBuffer.allocate((int) Math.min(SIGNATURE_BYTES, end));
        for (long at = 0; at < end; ) {
            Extent extent = ExtentLimit.first(file, at, end - at);
            if (extent.kind() != Extent.Kind.DATA) {
                at = extent.end();
                continue;
            }
            file.read(at, data.clear().limit((int) Math.min(data.capacity(), end - at)));
            at += data.position();
            if (!Zeroes.fill(data.flip())) {
                return false;
            }
        }
        return true;
    }

    /// Whether one of the first sectors of marks matches its checksum, which identifies a bitmap whose header is
    /// damaged or was never stored.
    private static boolean hasIntactMarks(BlockDevice file) throws BlockException {
        ByteBuffer marks = ByteBuffer.allocate(Math.clamp(file.size() - PAGE_BYTES, 0, SIGNATURE_BYTES))
                .order(ByteOrder.LITTLE_ENDIAN);
        if (marks.hasRemaining()) {
            file.read(PAGE_BYTES, marks);
        }
        int bytes = SECTOR_BITS / Byte.SIZE;
        return IntStream.range(0, marks.position() / SECTOR_BYTES)
                .anyMatch(it -> marks.getLong(it * SECTOR_BYTES + bytes)
                        == checksum(marks.slice(it * SECTOR_BYTES, bytes), (long) it * SECTOR_BITS));
    }

    /// Returns the size that a log's only disk had when the log was last opened; empty if no intact log shows it.
    public static OptionalLong recordedDiskBytes(Path path) {
        return recordedBytes(path, page(), 0);
    }

    /// Reads a log's header into a page, and returns the size of all disks; empty unless the header is intact.
    private static OptionalLong recordedBytes(Path path, ByteBuffer header, int furtherDisks) {
        try (FileChannel file = FileChannel.open(path)) {
            int _ = file.read(header);
            return header.getLong(0) == MAGIC && header.getLong(CHECKED_BYTES) == headerChecksum(header, furtherDisks)
                    ? OptionalLong.of(header.getLong(SIZE_AT))
                    : OptionalLong.empty();
        } catch (IOException _) {
            return OptionalLong.empty();
        }
    }

    /// Returns whether a log marks the region of an offset. A log without a baseline marks nothing.
    public static LongPredicate recordedMarks(Path path, int disks) throws BlockException {
        ByteBuffer header = page();
        long[] starts = new long[disks - 1];
        long diskBytes = recordedBytes(path, header, starts.length).orElse(0);
        if (diskBytes == 0) {
            return _ -> false;
        }
        header.clear().position(STARTS_AT).asLongBuffer().get(starts);
        try (WriteIntentFile log = open(path, diskBytes, starts)) {
            long end = log.baseline.equals(NOTHING) ? 0 : diskBytes;
            return at -> at < end && log.marked.allSet(at / REGION_BYTES, at / REGION_BYTES + 1);
        }
    }

    /// The file size for a disk of this size.
    public static long fileBytes(long diskBytes) {
        long regions = Math.ceilDiv(diskBytes, (long) REGION_BYTES);
        return PAGE_BYTES + Math.ceilDiv(regions, (long) PAGE_BITS) * PAGE_BYTES;
    }

    /// The generation of the replica to which the marks refer.
    public UUID baseline() {
        return baseline;
    }

    /// Marks all regions and switches to another generation. No thread may clear a mark meanwhile.
    public void rebase(UUID copy) throws BlockException {
        mark(0, diskBytes);
        name(copy);
    }

    /// Sets the baseline and keeps the marks.
    void name(UUID copy) throws BlockException {
        file.write(0, header(copy).limit(NOTE_AT), WriteFlag.NONE);
        file.flush();
        baseline = copy;
    }

    /// Reads the last sector of the header, which the log leaves to its owner.
    ByteBuffer readNote() throws BlockException {
        return readHeader(file, PAGE_BYTES).slice(NOTE_AT, SECTOR_BYTES);
    }

    void storeNote(ByteBuffer sector) throws BlockException {
        file.write(NOTE_AT, sector, WriteFlag.NONE);
        file.flush();
    }

    /// Drops the baseline, because there were writes that could not be marked.
    public void disown() throws BlockException {
        name(NOTHING);
    }

    /// Clears all marks and sets the baseline: the disk equals that replica. No write may be in progress.
    public void settle(UUID copy) throws BlockException {
        clear(0, regions());
        flush();
        name(copy);
    }

    /// The number of regions.
    public long regions() {
        return marked.size();
    }

    /// The first marked region at or after `from`, or [#regions] if there is none.
    public long nextMarked(long from) {
        return marked.nextSet(from);
    }

    /// Marks a range that is about to be written, if that needs no I/O.
    public boolean markNow(long offset, long length) {
        long from = offset / REGION_BYTES;
        long to = Math.ceilDiv(offset + length, (long) REGION_BYTES);
        if (!durable.allSet(from, to)) {
            return false;
        }
        written.set(from, to);
        return true;
    }

    /// Marks a range that is about to be written, if it is reserved. That needs no I/O.
    boolean markReserved(long offset, long length) {
        long from = offset / REGION_BYTES;
        long to = Math.ceilDiv(offset + length, (long) REGION_BYTES);
        return reservations.ifDurable(from, to, () -> {
            written.set(from, to);
            // A concurrent clear must not leave the region durable but unmarked.
            do {
                marked.set(from, to);
                durable.set(from, to);
            } while (!marked.allSet(from, to));
        });
    }

    /// Durably marks a range that is about to be written. Concurrent callers share a sync.
    public void mark(long offset, long length) throws BlockException {
        if (length == 0 || markNow(offset, length)) {
            return;
        }
        long from = offset / REGION_BYTES;
        long to = Math.ceilDiv(offset + length, (long) REGION_BYTES);
        written.set(from, to);
        do {
            marked.set(from, to);
            changePages(from, to);
            flusher.flush();
            durable.set(from, to);
            // A region that is marked ahead of its writers may have been cleared meanwhile.
        } while (!marked.allSet(from, to));
    }

    /// Whether a region has not been written since the previous call for it.
    public boolean isIdle(long region) {
        return !written.clear(region);
    }

    /// Returns the marked regions from `from` to before `to` that have not been written since the previous call for
    /// them. Bit 0 is the region `from`.
    BitSet idleRegions(long from, long to) {
        BitSet idle = new BitSet();
        for (long at = marked.nextSet(from, to), end; at < to; at = marked.nextSet(end, to)) {
            end = marked.nextClear(at + 1, to);
            idle.set((int) (at - from), (int) (end - from));
        }
        for (long at = written.nextSet(from, to), end; at < to; at = written.nextSet(end, to)) {
            end = written.nextClear(at + 1, to);
            written.clear(at, end);
            idle.clear((int) (at - from), (int) (end - from));
        }
        return idle;
    }

    /// Returns the marks in memory, which the caller must not change.
    ClusterBitmap marks() {
        return marked;
    }

    /// Clears the mark of a region that is in sync. No write to it may be in progress. The next sync stores the
    /// change.
    public void clear(long region) {
        clear(region, region + 1);
    }

    /// Clears the marks of the regions from `from` to before `to`, as [#clear(long)] does for one.
    void clear(long from, long to) {
        // The order matters: otherwise a concurrent mark could leave the region durable but unmarked.
        marked.clear(from, to);
        durable.clear(from, to);
        changePages(from, to);
    }

    /// Reserves the regions from `from` to before `to`, with effect from the next sync.
    void reserve(long from, long to) {
        reservations.add(from, to, () -> changePages(from, to));
    }

    /// Releases a range that was passed to [#reserve]. Its marks stay. The next sync stores the change.
    void release(long from, long to) {
        reservations.remove(from, to);
        changePages(from, to);
    }

    /// Makes the next sync store every page that has a mark.
    void changeMarkedPages() {
        for (long at = nextMarked(0);
                at < regions();
                at = marked.nextSet((at / PAGE_BITS + 1) * PAGE_BITS, regions())) {
            changePages(at, at + 1);
        }
    }

    private void changePages(long from, long to) {
        changed.set(from / PAGE_BITS, Math.ceilDiv(to, PAGE_BITS));
    }

    /// Stores the cleared marks.
    public void flush() throws BlockException {
        if (changed.count() > 0) {
            flusher.flush();
        }
    }

    /// Closes the file without a flush. Later attempts to store marks fail.
    @Override
    public void close() throws BlockException {
        file.fail(new BlockException(Kind.GONE, file.description() + " was closed"));
        file.drain();
        file.device().close();
    }

    private @Nullable Void store() throws BlockException {
        boolean stored = false;
        reservations.beginStore();
        try {
            for (long page = changed.nextSet(0); page < changed.size(); page = changed.nextSet(page + 1)) {
                changed.clear(page);
                ByteBuffer bits = page();
                for (long first = page * PAGE_BITS; bits.hasRemaining(); first += SECTOR_BITS) {
                    ByteBuffer sector = bits.slice(bits.position(), SECTOR_BITS / Byte.SIZE);
                    for (long at = first; at < first + SECTOR_BITS; at += Long.SIZE) {
                        // The marks are read last, because a region is marked before its reservation is released.
                        bits.putLong(reservations.word64(at) | marked.word64(at));
                    }
                    bits.putLong(checksum(sector, first));
                }
                file.write((page + 1) * PAGE_BYTES, bits.flip(), WriteFlag.NONE);
            }
            file.flush();
            reservations.endStore();
            stored = true;
            return null;
        } finally {
            if (!stored) {
                changed.set(0, changed.size());
            }
        }
    }

    /// Reads the marks of the first `regions` regions.
    private void load(long regions, boolean checksums) throws BlockException {
        int sectorBits = checksums ? SECTOR_BITS : SECTOR_BYTES * Byte.SIZE;
        ByteBuffer page = page().limit(0);
        long damaged = 0;
        for (long first = 0, offset = PAGE_BYTES; first < regions; first += sectorBits, offset += SECTOR_BYTES) {
            if (!page.hasRemaining()) {
                file.read(offset, page.clear());
                page.flip();
            }
            ByteBuffer bits = page.slice(page.position(), sectorBits / Byte.SIZE);
            page.position(page.position() + bits.remaining());
            long end = Math.min(regions, first + sectorBits);
            BitSet found = BitSet.valueOf(bits);
            if (checksums && page.getLong() != checksum(bits, first)) {
                found.set(0, sectorBits);
                damaged += end - first;
            }
            for (int bit = found.nextSetBit(0), after; bit >= 0 && first + bit < end; bit = found.nextSetBit(after)) {
                after = found.nextClearBit(bit);
                marked.set(first + bit, Math.min(end, first + after));
            }
        }
        durable.setAll(marked);
        if (damaged > 0) {
            LOG.warn(
                    "{}: checksum mismatch in the write-intent bitmap; {} regions of 4 MiB will be resynchronised",
                    file.description(),
                    damaged);
        }
    }

    private static long checksum(ByteBuffer bits, long firstRegion) {
        CRC32C crc = new CRC32C();
        crc.update(bits.duplicate());
        crc.update(
                ByteBuffer.allocate(Long.BYTES).order(ByteOrder.LITTLE_ENDIAN).putLong(0, firstRegion / SECTOR_BITS));
        return crc.getValue();
    }

    private ByteBuffer header(UUID copy) {
        ByteBuffer header = page().putLong(MAGIC).putLong(VERSION).putLong(diskBytes);
        header.putLong(copy.getMostSignificantBits()).putLong(copy.getLeastSignificantBits());
        header.position(STARTS_AT).asLongBuffer().put(starts);
        return header.putLong(CHECKED_BYTES, checksum(header)).clear();
    }

    /// The baseline in a header; [#NOTHING] if the header is damaged or a disk has shrunk.
    private UUID baseline(ByteBuffer header) {
        long[] before = bounds(header);
        long[] now = bounds(header(NOTHING));
        boolean intact = header.getLong(CHECKED_BYTES) == checksum(header);
        if (!intact && header.getLong(0) != 0) {
            LOG.warn(
                    "{}: the header of the write-intent bitmap is damaged or is for other disks; all regions will be resynchronised",
                    file.description());
        }
        boolean fits = intact
                && (header.getLong(Long.BYTES) == VERSION || header.getLong(Long.BYTES) == VERSION_WITHOUT_CHECKSUMS)
                && IntStream.range(1, now.length).allMatch(at -> before[at] - before[at - 1] <= now[at] - now[at - 1]);
        return fits ? new UUID(header.position(SIZE_AT + Long.BYTES).getLong(), header.getLong()) : NOTHING;
    }

    private long checksum(ByteBuffer header) {
        return headerChecksum(header, starts.length);
    }

    private static long headerChecksum(ByteBuffer header, int furtherDisks) {
        CRC32C crc = new CRC32C();
        crc.update(header.slice(0, CHECKED_BYTES));
        crc.update(header.slice(STARTS_AT, furtherDisks * Long.BYTES));
        return crc.getValue();
    }

    private static ByteBuffer page() {
        return ByteBuffer.allocate(PAGE_BYTES).order(ByteOrder.LITTLE_ENDIAN);
    }
}
