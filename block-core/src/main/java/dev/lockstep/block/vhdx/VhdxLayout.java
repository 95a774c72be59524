package dev.lockstep.block.vhdx;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.Parent;
import dev.lockstep.block.table.Page;
import dev.lockstep.block.table.Run;
import dev.lockstep.block.table.Sectors;
import dev.lockstep.block.table.TableLayout;
import dev.lockstep.block.vhdx.Metadata.Place;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.BitSet;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The validated metadata of a VHDX.
///
/// @param tableStart the file offset of the block allocation table
/// @param group the chunk ratio: the number of blocks between two sector bitmap entries
/// @param reservedEnd the end of the last region
/// @param parent the parent of a differencing disk, or null
record VhdxLayout(
        long size,
        long blockBytes,
        long tableStart,
        long group,
        long reservedEnd,
        @Nullable Parent parent) implements TableLayout {
    static final long MEBIBYTE = 1 << 20;

    private static final long BLOCK_BYTES_MAX = 256 * MEBIBYTE;
    private static final int HAS_PARENT = 2;
    private static final long STATE = 7;
    private static final int ABSENT = 0;
    private static final int PRESENT = 6;
    private static final int PARTLY_PRESENT = 7;

    /// The size of a sector bitmap block, which has one bit for each sector of a chunk.
    private static final long BITMAP_BYTES = MEBIBYTE;

    /// A partially present block is merged with its parent's data in memory.
    private static final long MERGED_BYTES_MAX = 64 * MEBIBYTE;

    static VhdxLayout read(HostFile file, VhdxHeader header) throws BlockException {
        Map<String, Place> regions = Metadata.regions(file);
        Place table = regions.get(Metadata.TABLE);
        Place region = regions.get(Metadata.ITEMS);
        if (table == null || region == null) {
            throw file.corrupt("a region is missing");
        }
        Map<String, Place> items = Metadata.items(file, region);
        Fields parameters = item(file, items, Metadata.PARAMETERS);
        long block = parameters.u32(0);
        long size = item(file, items, Metadata.DISK_BYTES).u64(0);
        long sector = item(file, items, Metadata.LOGICAL_SECTOR_SIZE).u32(0);
        Place locator = items.get(Metadata.PARENT);
        boolean above = (parameters.u32(4) & HAS_PARENT) != 0;
        parameters.require(!above || locator != null, "the parent locator is missing");
        parameters.require(
                block >= MEBIBYTE && block <= (above ? MERGED_BYTES_MAX : BLOCK_BYTES_MAX) && Long.bitCount(block) == 1,
                "its block size is %d bytes",
                block);
        parameters.require(sector == 512 || sector == 4096, "its sector size is %d bytes", sector);
        long group = (sector << 23) / block;
        long blocks = Math.ceilDiv(size, block);
        parameters.require(
                size >= 0 && size % sector == 0 && (blocks + blocks / group) * Long.BYTES <= table.bytes(),
                "a disk of %d bytes does not fit into its table",
                size);
        long end = header.logStart() + header.logBytes();
        for (Place each : regions.values()) {
            end = Math.max(end, each.end());
        }
        Parent parent = above && locator != null ? ParentLocator.parent(file, locator) : null;
        return new VhdxLayout(size, block, table.start(), group, end, parent);
    }

    private static Fields item(HostFile file, Map<String, Place> items, String identity) throws BlockException {
        Place place = items.get(identity);
        long start = place == null ? 0 : place.start();
        return Fields.read(file, "VHDX", start, 16, ByteOrder.LITTLE_ENDIAN);
    }

    @Override
    public Page.Form form() {
        return new Page.Form(Long.BYTES, ByteOrder.LITTLE_ENDIAN);
    }

    @Override
    public Levels levels() {
        return Levels.flat(tableStart);
    }

    @Override
    public long dataStart() {
        return VhdxHeader.END;
    }

    @Override
    public long index(long block) {
        return block + block / group;
    }

    @Override
    public Run.Kind kind(long entry) {
        return switch ((int) (entry & STATE)) {
            case ABSENT -> parent == null ? Run.Kind.ZERO : Run.Kind.UNALLOCATED;
            case PRESENT -> Run.Kind.DATA;
            case PARTLY_PRESENT -> parent == null ? Run.Kind.DATA : Run.Kind.PACKED;
            default -> Run.Kind.ZERO;
        };
    }

    /// Merges a partially present block. The table entry after its chunk points to the sector bitmap.
    @Override
    public byte[] unpack(HostFile file, Backing backing, long entry, long block) throws BlockException {
        int sectorBytes = (int) (group * blockBytes / (BITMAP_BYTES * Byte.SIZE));
        int bitmapBytes = (int) (BITMAP_BYTES / group);
        ByteBuffer leads = ByteBuffer.allocate(Long.BYTES).order(ByteOrder.LITTLE_ENDIAN);
        file.read(tableStart + (index(block - block % group) + group) * Long.BYTES, leads);
        long bits = leads.getLong(0);
        if ((bits & STATE) != PRESENT || place(bits) > file.size() - BITMAP_BYTES) {
            throw file.corrupt("the sector bitmap of a partially present block is missing");
        }
        ByteBuffer bitmap = ByteBuffer.allocate(bitmapBytes);
        file.read(place(bits) + block % group * bitmapBytes, bitmap);
        Sectors sectors = new Sectors(sectorBytes, BitSet.valueOf(bitmap.flip())::get);
        return sectors.unite(file, place(entry), backing, block * blockBytes, blockBytes);
    }

    @Override
    public long place(long entry) {
        return entry & -MEBIBYTE;
    }

    @Override
    public long entry(long place) {
        return place | PRESENT;
    }

    @Override
    public long absent() {
        return 0;
    }

    @Override
    public long aligned(long place) {
        return Math.ceilDiv(place, MEBIBYTE) * MEBIBYTE;
    }
}
