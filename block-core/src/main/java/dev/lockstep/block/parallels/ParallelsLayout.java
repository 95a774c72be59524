package dev.lockstep.block.parallels;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.table.Page;
import dev.lockstep.block.table.Run;
import dev.lockstep.block.table.TableLayout;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;

/// The validated header of a Parallels image.
///
/// @param unit the unit of table entries, in bytes
/// @param isInUse whether the last writer did not close the image cleanly
/// @param reservedEnd the offset from which new blocks are allocated
record ParallelsLayout(long size, long blockBytes, long unit, long dataStart, boolean isInUse, long reservedEnd)
        implements TableLayout {
    private static final int HEADER_BYTES = 64;
    private static final String OLD = "WithoutFreeSpace";
    private static final String NEW = "WithouFreSpacExt";
    private static final int VERSION = 2;
    private static final int HEADS = 16;
    private static final int TRACK = 32;
    private static final int EXTENSION = 56;
    private static final int IN_USE = 0x746f6e59;

    /// The largest table whose size in bytes fits an `int`.
    private static final long BLOCKS_MAX = Integer.MAX_VALUE / Integer.BYTES;

    static ParallelsLayout read(HostFile file) throws BlockException {
        Fields header = Fields.read(file, "Parallels", 0, HEADER_BYTES, ByteOrder.LITTLE_ENDIAN);
        boolean old = header.has(0, OLD);
        header.require(old || header.has(0, NEW), "its signature is missing");
        header.require(header.u32(16) == VERSION, "its version is %d", header.u32(16));
        long block = header.u32(28) * SECTOR_BYTES;
        long blocks = header.u32(32);
        long sectors = old ? header.u32(36) : header.u64(36);
        header.require(block > 0 && block <= Integer.MAX_VALUE, "its cluster size is %d bytes", block);
        header.require(blocks <= BLOCKS_MAX, "its table has %d entries", blocks);
        header.require(
                sectors >= 0 && sectors <= blocks * block / SECTOR_BYTES,
                "a disk of %d sectors does not fit into %d blocks",
                sectors,
                blocks);
        long tableEnd = HEADER_BYTES + blocks * Integer.BYTES;
        header.require(tableEnd <= file.size(), "its table of %d blocks extends past the end of the file", blocks);
        long data = header.u32(48) * SECTOR_BYTES;
        data = data == 0 ? Math.ceilDiv(tableEnd, SECTOR_BYTES) * SECTOR_BYTES : data;
        header.require(data >= tableEnd, "its data begins at %d, within its table", data);
        return new ParallelsLayout(
                sectors * SECTOR_BYTES,
                block,
                old ? SECTOR_BYTES : block,
                data,
                header.u32(44) == IN_USE,
                header.u64(EXTENSION) == 0 ? data : file.size());
    }

    /// Returns the layout of a new image in the newer version of the format.
    static ParallelsLayout of(long bytes, long blockBytes) throws BlockException {
        long blocks = blockBytes == 0 ? 0 : Math.ceilDiv(bytes, blockBytes);
        if (blockBytes <= 0
                || blockBytes > Integer.MAX_VALUE
                || blockBytes % SECTOR_BYTES != 0
                || blocks > BLOCKS_MAX) {
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot create the Parallels image: cluster_size must be a multiple of 512, and large enough "
                                    + "for the disk to fit in %d clusters")
                            .formatted(BLOCKS_MAX));
        }
        long data = Math.ceilDiv(HEADER_BYTES + blocks * Integer.BYTES, blockBytes) * blockBytes;
        long size = Math.ceilDiv(bytes, SECTOR_BYTES) * SECTOR_BYTES;
        return new ParallelsLayout(size, blockBytes, blockBytes, data, false, data);
    }

    /// Detaches the format extension, whose dirty bitmaps would miss Lockstep's writes.
    void dropExtension(HostFile file) throws BlockException {
        if (reservedEnd != dataStart) {
            file.write(EXTENSION, ByteBuffer.allocate(Long.BYTES));
            file.sync();
        }
    }

    /// Encodes the header of a new image.
    ByteBuffer header() {
        long sectors = size / SECTOR_BYTES;
        ByteBuffer header = ByteBuffer.allocate(HEADER_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        header.put(NEW.getBytes(StandardCharsets.US_ASCII)).putInt(VERSION).putInt(HEADS);
        header.putInt((int) Math.min(Integer.MAX_VALUE, sectors / HEADS / TRACK));
        header.putInt((int) (blockBytes / SECTOR_BYTES));
        header.putInt((int) Math.ceilDiv(size, blockBytes)).putLong(sectors);
        return header.putInt(48, (int) (dataStart / SECTOR_BYTES)).rewind();
    }

    @Override
    public Page.Form form() {
        return new Page.Form(Integer.BYTES, ByteOrder.LITTLE_ENDIAN);
    }

    @Override
    public Levels levels() {
        return Levels.flat(HEADER_BYTES);
    }

    @Override
    public Run.Kind kind(long entry) {
        return entry == 0 ? Run.Kind.UNALLOCATED : Run.Kind.DATA;
    }

    @Override
    public long place(long entry) {
        return entry * unit;
    }

    @Override
    public long entry(long place) {
        return (place / unit) & 0xffff_ffffL;
    }

    @Override
    public long absent() {
        return 0;
    }

    @Override
    public long aligned(long place) {
        return Math.ceilDiv(place, unit) * unit;
    }
}
