package dev.lockstep.block.vdi;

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
import java.util.UUID;

/// The validated header of a VDI image.
///
/// @param tableStart the file offset of the block table
/// @param dataStart the file offset of the first block
record VdiLayout(long size, long blockBytes, long tableStart, long dataStart) implements TableLayout {
    static final int HEADER_BYTES = 512;

    private static final int BLOCK_BYTES = 1 << 20;
    private static final int SIGNATURE = 0xbeda107f;
    private static final int VERSION = 0x0001_0001;
    private static final int DYNAMIC = 1;
    private static final int STATIC = 2;

    /// The data offset is a 32-bit field and follows the table. Just under 1 PiB in 1 MiB blocks.
    private static final long BLOCKS_MAX = 0x3fff_ff00;

    /// Entries of this value or higher mean that the block is unallocated and reads as zeroes.
    private static final long NONE = 0xffff_fffeL;

    private static final int FLAGS = 0x4c;
    private static final int TABLE = 0x154;
    private static final int ALLOCATED = 0x184;
    private static final int IDENTITY = 0x188;
    private static final int PARENT = 0x1b8;

    static VdiLayout read(HostFile file) throws BlockException {
        Fields header = Fields.read(file, "VDI", 0, HEADER_BYTES, ByteOrder.LITTLE_ENDIAN);
        header.require(header.bytes().getInt(0x40) == SIGNATURE, "its signature is missing");
        if (header.u32(0x44) != VERSION) {
            throw header.unsupported("VDI version %d.%d is not supported; only 1.1 is"
                    .formatted(header.u32(0x44) >>> 16, header.u32(0x44) & 0xffff));
        }
        long type = header.u32(FLAGS);
        if ((type != DYNAMIC && type != STATIC) || !isNone(header, PARENT)) {
            throw header.unsupported(
                    "differencing VDI images are not supported; merge the snapshots or clone the disk in VirtualBox");
        }
        long block = header.u32(0x178);
        long blocks = header.u32(0x180);
        long size = header.u64(0x170);
        long table = header.u32(TABLE);
        long data = header.u32(TABLE + 4);
        header.require(header.u32(0x168) == SECTOR_BYTES, "its sector size is %d bytes", header.u32(0x168));
        header.require(
                block >= SECTOR_BYTES && Long.bitCount(block) == 1 && header.u32(0x17c) == 0,
                "its block size is %d + %d bytes",
                block,
                header.u32(0x17c));
        header.require(
                table >= HEADER_BYTES && table % SECTOR_BYTES == 0 && data % SECTOR_BYTES == 0,
                "its table is at %d and its data at %d",
                table,
                data);
        header.require(
                blocks <= BLOCKS_MAX && table + blocks * Integer.BYTES <= Math.min(data, file.size()),
                "its table of %d blocks does not fit between %d and %d, or into the file",
                blocks,
                table,
                data);
        header.require(
                size >= 0 && size <= blocks * block, "a disk of %d bytes does not fit into %d blocks", size, blocks);
        return new VdiLayout(roundUp(size, SECTOR_BYTES), block, table, data);
    }

    private static boolean isNone(Fields header, int identity) {
        return header.u64(identity) == 0 && header.u64(identity + 8) == 0;
    }

    /// Returns the layout of a new image.
    static VdiLayout of(long bytes) throws BlockException {
        long blocks = Math.ceilDiv(bytes, (long) BLOCK_BYTES);
        if (blocks > BLOCKS_MAX) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot create the VDI image: the maximum size is %d bytes".formatted(BLOCKS_MAX * BLOCK_BYTES));
        }
        long data = roundUp(HEADER_BYTES + blocks * Integer.BYTES, SECTOR_BYTES);
        return new VdiLayout(roundUp(bytes, SECTOR_BYTES), BLOCK_BYTES, HEADER_BYTES, data);
    }

    private static long roundUp(long bytes, int unit) {
        return (bytes + unit - 1) & -unit;
    }

    /// Encodes the header of a new image.
    ///
    /// @param allocated the number of allocated blocks
    ByteBuffer header(int allocated, boolean all) {
        ByteBuffer header = ByteBuffer.allocate(HEADER_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        header.put("<<< Lockstep Virtual Disk Image >>>\n".getBytes(StandardCharsets.US_ASCII));
        header.putInt(0x40, SIGNATURE).putInt(0x44, VERSION).putInt(0x48, 0x180);
        header.putInt(FLAGS, all ? STATIC : DYNAMIC);
        header.putInt(TABLE, (int) tableStart).putInt(TABLE + 4, (int) dataStart);
        header.putInt(0x168, SECTOR_BYTES).putLong(0x170, size).putInt(0x178, (int) blockBytes);
        header.putInt(0x180, (int) Math.ceilDiv(size, blockBytes)).putInt(ALLOCATED, allocated);
        for (int at = IDENTITY; at < IDENTITY + 32; at += 16) {
            UUID id = UUID.randomUUID();
            header.putLong(at, id.getMostSignificantBits());
            header.putLong(at + 8, id.getLeastSignificantBits());
        }
        return header.rewind();
    }

    @Override
    public Page.Form form() {
        return new Page.Form(Integer.BYTES, ByteOrder.LITTLE_ENDIAN);
    }

    @Override
    public Levels levels() {
        return Levels.flat(tableStart);
    }

    @Override
    public Run.Kind kind(long entry) {
        return entry >= NONE ? Run.Kind.ZERO : Run.Kind.DATA;
    }

    @Override
    public long place(long entry) {
        return dataStart + entry * blockBytes;
    }

    @Override
    public long entry(long place) {
        return (place - dataStart) / blockBytes;
    }

    @Override
    public long absent() {
        return NONE + 1;
    }

    @Override
    public long aligned(long place) {
        return dataStart + Math.ceilDiv(place - dataStart, blockBytes) * blockBytes;
    }

    @Override
    public void beforeCommit(HostFile file, long end) throws BlockException {
        ByteBuffer count = ByteBuffer.allocate(Integer.BYTES).order(ByteOrder.LITTLE_ENDIAN);
        file.write(
                ALLOCATED,
                count.putInt((int) Math.ceilDiv(end - dataStart, blockBytes)).flip());
    }
}
