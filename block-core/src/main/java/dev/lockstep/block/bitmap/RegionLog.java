package dev.lockstep.block.bitmap;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.graph.Gate;
import java.io.Closeable;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.BitSet;
import java.util.UUID;
import java.util.stream.IntStream;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Which regions of a disk may differ from its copy elsewhere, on stable storage. After a crash or
/// a power cut only these have to be compared.
///
/// A region is marked before the first write into it reaches the disk, which costs that write a
/// sync. It stays marked while it is written to; whoever knows that the copy has caught up clears
/// it later. A clear that is not stored yet costs a comparison, never more.
///
/// The log names the state of the copy that it speaks of ([#baseline]). Of any other copy it says
/// nothing: there everything may differ.
///
/// **The file.** A header of 4 KiB: "LSREGION", a version, the disk's bytes, the baseline (16
/// bytes), a CRC-32C of the other fields, and where each further disk begins if several follow each
/// other, little-endian. Then sectors of 512 bytes, each with the bits of 4032 regions, lowest
/// first, and 8 bytes with a CRC-32C of those bits and the sector's index. All regions of a sector
/// whose checksum fails, after a torn write or damage, count as marked. Version 1 had no sectors and
/// no checksums there; it is converted when it is opened.
public final class RegionLog implements Closeable {
    /// How much of the disk a mark covers.
    public static final int REGION_BYTES = 4 << 20;

    /// The baseline of a log that speaks of no copy yet.
    public static final UUID NOTHING = new UUID(0, 0);

    private static final long MAGIC = 0x4e4f_4947_4552_534cL;
    private static final long VERSION = 2;
    private static final long VERSION_WITHOUT_CHECKSUMS = 1;
    private static final int PAGE_BYTES = 4096;
    private static final int SECTOR_BYTES = 512;
    private static final int SECTOR_BITS = (SECTOR_BYTES - Long.BYTES) * Byte.SIZE;
    private static final int PAGE_BITS = PAGE_BYTES / SECTOR_BYTES * SECTOR_BITS;
    private static final int CHECKED_BYTES = 5 * Long.BYTES;
    private static final int SIZE_AT = 2 * Long.BYTES;
    private static final int STARTS_AT = CHECKED_BYTES + Long.BYTES;

    private static final Logger LOG = LoggerFactory.getLogger(RegionLog.class);

    private final Gate file;
    private final long diskBytes;
    private final long[] starts;

    /// What the file is to say.
    private final ClusterBitmap marked;

    /// The regions whose marks are on stable storage.
    private final ClusterBitmap durable;

    /// The regions written to since [#rests] was asked.
    private final ClusterBitmap written;

    /// The pages of the file that are to be written. A mark changes first, then this.
    private final ClusterBitmap changed;

    private final Flusher flusher = Flusher.retrying(this::store);
    private volatile UUID baseline = NOTHING;

    private RegionLog(BlockDevice file, long diskBytes, long[] starts) {
        this.starts = starts.clone();
        this.file = new Gate(file);
        this.diskBytes = diskBytes;

        long regions = Math.ceilDiv(diskBytes, (long) REGION_BYTES);
        marked = new ClusterBitmap(regions);
        durable = new ClusterBitmap(regions);
        written = new ClusterBitmap(regions);
        changed = new ClusterBitmap(Math.ceilDiv(regions, (long) PAGE_BITS));
    }

    /// Opens the log of a disk, or begins one in which everything is marked. Of a disk that has
    /// become longer since, the new part is marked.
    ///
    /// @param starts where the second disk begins, and each one after it, if several follow each other
    /// @throws BlockException also if the file is something else
    public static RegionLog open(Path path, long diskBytes, long... starts) throws BlockException {
        FileOptions options = FileOptions.of(path);
        FileDevice file = Files.exists(path) ? FileDevice.open(options) : FileDevice.create(options, 0);
        boolean opened = false;
        try {
            ByteBuffer _ = readHeader(file);
            if (file.size() < fileBytes(diskBytes)) {
                file.resize(fileBytes(diskBytes));
            }
            RegionLog log = open(file, diskBytes, starts);
            opened = true;
            return log;
        } finally {
            if (!opened) {
                file.close();
            }
        }
    }

    /// The same in a device of at least [#fileBytes], which belongs to the log.
    public static RegionLog open(BlockDevice file, long diskBytes, long... starts) throws BlockException {
        ByteBuffer header = readHeader(file);
        RegionLog log = new RegionLog(file, diskBytes, starts);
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

    /// Marks what disks have gained, and the places that marked regions have moved to. The old marks
    /// stay, so that this can be done again after a crash.
    private void grow(long[] before) throws BlockException {
        long[] now = bounds(header(baseline));
        for (int disk = starts.length; disk >= 0; disk--) {
            long moved = now[disk] - before[disk];
            long end = before[disk + 1];
            for (long region = Math.ceilDiv(end, REGION_BYTES) - 1; region >= before[disk] / REGION_BYTES; region--) {
                if (durable.get(region)) {
                    note(
                            Math.max(before[disk], region * REGION_BYTES) + moved,
                            Math.min(end, (region + 1) * REGION_BYTES) + moved);
                }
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

    /// Where a header has each disk begin, and the last one end.
    private long[] bounds(ByteBuffer header) {
        long[] bounds = new long[starts.length + 2];
        for (int disk = 0; disk < starts.length; disk++) {
            bounds[disk + 1] = header.getLong(STARTS_AT + disk * Long.BYTES);
        }
        bounds[starts.length + 1] = header.getLong(SIZE_AT);
        return bounds;
    }

    /// The header after its magic, or zeroes as far as the file has none yet.
    private static ByteBuffer readHeader(BlockDevice file) throws BlockException {
        ByteBuffer header = page();
        file.read(0, header.limit((int) Math.min(PAGE_BYTES, file.size())));
        boolean isNew = Zeroes.fill(header.clear());
        if (header.getLong() != MAGIC && !isNew) {
            throw new BlockException(
                    Kind.INVALID, "%s is no region log: name another place for it".formatted(file.description()));
        }
        return header;
    }

    /// How long the log of a disk is.
    static long fileBytes(long diskBytes) {
        long regions = Math.ceilDiv(diskBytes, (long) REGION_BYTES);
        return PAGE_BYTES + Math.ceilDiv(regions, (long) PAGE_BITS) * PAGE_BYTES;
    }

    /// The state of the copy from which only marked regions may differ.
    public UUID baseline() {
        return baseline;
    }

    /// Marks everything, and speaks of another copy from then on. Nobody clears anything meanwhile.
    public void rebase(UUID copy) throws BlockException {
        mark(0, diskBytes);
        name(copy);
    }

    private void name(UUID copy) throws BlockException {
        file.write(0, header(copy), WriteFlag.NONE);
        file.flush();
        baseline = copy;
    }

    /// Speaks of no copy any more: there were changes that could not be marked.
    public void disown() throws BlockException {
        name(NOTHING);
    }

    /// Says that the disk is as a copy, which it speaks of from then on. Nobody writes to it
    /// meanwhile.
    public void settle(UUID copy) throws BlockException {
        for (long region = nextMarked(0); region < regions(); region = nextMarked(region + 1)) {
            clear(region);
        }
        flush();
        name(copy);
    }

    /// How many regions there are.
    public long regions() {
        return marked.size();
    }

    /// The first marked region at or after `from`, or [#regions] if there is none.
    public long nextMarked(long from) {
        return marked.nextSet(from);
    }

    /// Notes that a range is about to be written to, if that can be done without waiting.
    public boolean markNow(long offset, long length) {
        long from = offset / REGION_BYTES;
        long to = Math.ceilDiv(offset + length, (long) REGION_BYTES);
        if (!durable.allSet(from, to)) {
            return false;
        }
        written.set(from, to);
        return true;
    }

    /// Notes that a range is about to be written to. On return that is on stable storage; who waits
    /// for it shares a sync with others.
    public void mark(long offset, long length) throws BlockException {
        if (length == 0 || markNow(offset, length)) {
            return;
        }
        long from = offset / REGION_BYTES;
        long to = Math.ceilDiv(offset + length, (long) REGION_BYTES);
        written.set(from, to);
        do {
            marked.set(from, to);
            changed.set(from / PAGE_BITS, (to - 1) / PAGE_BITS + 1);
            flusher.flush();
            durable.set(from, to);
            // A region that is marked ahead of its writers may have been cleared meanwhile.
        } while (!marked.allSet(from, to));
    }

    /// Whether nobody has written to a region since this was asked last.
    public boolean rests(long region) {
        return !written.clear(region);
    }

    /// Says that a region is as it is in the copy. Nobody writes to it meanwhile. The next sync
    /// stores that.
    public void clear(long region) {
        // In this order, or a mark that ends meanwhile would leave it durable and not marked.
        marked.clear(region);
        durable.clear(region);
        changed.set(region / PAGE_BITS);
    }

    /// Stores what was cleared.
    public void flush() throws BlockException {
        if (changed.count() > 0) {
            flusher.flush();
        }
    }

    /// Closes the file, without a flush. Who still marks or clears something fails.
    @Override
    public void close() throws BlockException {
        file.fail(new BlockException(Kind.GONE, file.description() + " was closed"));
        file.drain();
        file.device().close();
    }

    private @Nullable Void store() throws BlockException {
        boolean stored = false;
        try {
            for (long page = changed.nextSet(0); page < changed.size(); page = changed.nextSet(page + 1)) {
                changed.clear(page);
                ByteBuffer bits = page();
                for (long first = page * PAGE_BITS; bits.hasRemaining(); first += SECTOR_BITS) {
                    ByteBuffer sector = bits.slice(bits.position(), SECTOR_BITS / Byte.SIZE);
                    for (long at = first; at < first + SECTOR_BITS; at += Long.SIZE) {
                        bits.putLong(marked.word64(at));
                    }
                    bits.putLong(checksum(sector, first));
                }
                file.write((page + 1) * PAGE_BYTES, bits.flip(), WriteFlag.NONE);
            }
            file.flush();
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
            for (int bit = found.nextSetBit(0); bit >= 0 && first + bit < end; bit = found.nextSetBit(bit + 1)) {
                marked.set(first + bit);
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

    /// What a header says of these disks; [#NOTHING] if it is damaged, or one of them was longer.
    private UUID baseline(ByteBuffer header) {
        long[] before = bounds(header);
        long[] now = bounds(header(NOTHING));
        boolean intact = header.getLong(CHECKED_BYTES) == checksum(header);
        if (!intact && header.getLong(0) == MAGIC) {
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
        CRC32C crc = new CRC32C();
        crc.update(header.slice(0, CHECKED_BYTES));
        crc.update(header.slice(STARTS_AT, starts.length * Long.BYTES));
        return crc.getValue();
    }

    private static ByteBuffer page() {
        return ByteBuffer.allocate(PAGE_BYTES).order(ByteOrder.LITTLE_ENDIAN);
    }
}
