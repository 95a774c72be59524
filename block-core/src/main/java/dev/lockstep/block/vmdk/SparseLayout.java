package dev.lockstep.block.vmdk;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.table.Deflated;
import dev.lockstep.block.table.Page;
import dev.lockstep.block.table.Run;
import dev.lockstep.block.table.TableLayout;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.zip.Deflater;

/// The validated header of a sparse extent.
///
/// @param levels the positions of the grain directories
/// @param dataStart the file offset of the first grain
/// @param descriptorStart the file offset of the embedded descriptor, or 0
/// @param isPacked whether grains are compressed
/// @param hasZeroes whether a table entry can mark a grain as zeroed
record SparseLayout(
        long size,
        long blockBytes,
        Levels levels,
        long dataStart,
        long descriptorStart,
        long descriptorBytes,
        boolean isPacked,
        boolean hasZeroes)
        implements TableLayout {
    static final int GRAIN_BYTES = 64 << 10;
    static final int TABLE_ENTRIES = 512;
    static final int DESCRIPTOR_SECTORS = 20;

    private static final String MAGIC = "KDMV";
    private static final String OLD_MAGIC = "COWD";
    private static final int TWO_TABLES = 2;
    private static final int ZEROED_GRAINS = 4;
    private static final int COMPRESSED = 1 << 16;
    private static final int MARKERS = 1 << 17;
    private static final int NEWLINES = 1;

    /// Header offset of four characters that a transfer in text mode would change.
    private static final int NEWLINE_TEST = 73;

    /// Header offset of the compression algorithm.
    private static final int ALGORITHM = 77;

    /// The size of the marker before a compressed grain: its sector number and compressed size.
    private static final int MARKER_BYTES = 12;

    /// A directory offset meaning that the real one is in the footer.
    private static final long AT_END = -1;

    /// A compressed grain is held in memory as a whole.
    private static final int PACKED_BYTES_MAX = 2 << 20;

    static SparseLayout read(HostFile file) throws BlockException {
        Fields header = Fields.read(file, "VMDK", 0, SECTOR_BYTES, ByteOrder.LITTLE_ENDIAN);
        if (header.has(0, OLD_MAGIC)) {
            return readOld(header);
        }
        header.require(header.has(0, MAGIC), "its signature is missing");
        if (header.u64(56) == AT_END) {
            Fields last = Fields.read(
                    file, "VMDK", Math.max(0, file.size() - 2 * SECTOR_BYTES), SECTOR_BYTES, ByteOrder.LITTLE_ENDIAN);
            last.require(last.has(0, MAGIC), "the footer is missing; the file may be truncated");
            header = last;
        }
        return of(header);
    }

    /// Returns whether the directory follows the grains, so that no grain can be added.
    static boolean isSealed(HostFile file) throws BlockException {
        Fields header = Fields.read(file, "VMDK", 0, SECTOR_BYTES, ByteOrder.LITTLE_ENDIAN);
        return header.has(0, MAGIC) && header.u64(56) == AT_END;
    }

    private static SparseLayout of(Fields header) throws BlockException {
        long flags = header.u32(8);
        long version = header.u32(4);
        if (version < 1 || version > 3) {
            throw header.unsupported("VMDK version %d is not supported; versions 1 to 3 are".formatted(version));
        }
        long capacity = header.u64(12);
        long grain = header.u64(20);
        long entries = header.u32(44);
        long directory = header.u64(56);
        long second = (flags & TWO_TABLES) == 0 ? 0 : header.u64(48);
        boolean packed = (flags & COMPRESSED) != 0 || header.bytes().getShort(ALGORITHM) == 1;
        header.require(
                (flags & NEWLINES) == 0 || header.u32(NEWLINE_TEST) == 0 || header.has(NEWLINE_TEST, "\n \r\n"),
                "its line ends were converted; transfer the file again in binary mode");
        header.require(
                grain >= 1 && grain <= (packed ? PACKED_BYTES_MAX : 1 << 30) / SECTOR_BYTES,
                "its grain size is %d sectors",
                grain);
        header.require(entries >= 1 && entries <= TABLE_ENTRIES, "its tables have %d entries", entries);
        checkDirectory(header, directory, capacity, grain * entries);
        if (second != 0) {
            checkDirectory(header, second, capacity, grain * entries);
        }
        long overhead = header.u64(64);
        header.require(
                overhead >= 0 && overhead <= header.file().size() / SECTOR_BYTES,
                "its data begins at sector %d",
                overhead);
        return new SparseLayout(
                capacity * SECTOR_BYTES,
                grain * SECTOR_BYTES,
                new Levels(directory * SECTOR_BYTES, second * SECTOR_BYTES, entries, SECTOR_BYTES),
                overhead * SECTOR_BYTES,
                header.u64(28) * SECTOR_BYTES,
                header.u64(36) * SECTOR_BYTES,
                packed,
                (flags & ZEROED_GRAINS) != 0);
    }

    /// Reads the `COWD` header of an ESX sparse extent.
    private static SparseLayout readOld(Fields header) throws BlockException {
        long grain = header.u32(16);
        long entries = 4096;
        header.require(grain >= 1 && grain <= 1 << 21, "its grain size is %d sectors", grain);
        checkDirectory(header, header.u32(20), header.u32(12), grain * entries);
        return new SparseLayout(
                header.u32(12) * SECTOR_BYTES,
                grain * SECTOR_BYTES,
                new Levels(header.u32(20) * SECTOR_BYTES, 0, entries, SECTOR_BYTES),
                SECTOR_BYTES,
                0,
                0,
                false,
                false);
    }

    /// @param coverage the number of sectors that one grain table maps
    private static void checkDirectory(Fields header, long sector, long capacity, long coverage) throws BlockException {
        long sectors = header.file().size() / SECTOR_BYTES;
        header.require(
                capacity >= 0
                        && capacity <= Long.MAX_VALUE / SECTOR_BYTES / 2
                        && sector > 0
                        && sector <= sectors
                        && Math.ceilDiv(capacity, coverage) <= (sectors - sector + 1) * (SECTOR_BYTES / Integer.BYTES),
                "the directory at sector %d of a disk of %d sectors lies outside of the file",
                sector,
                capacity);
    }

    /// Returns the layout of a new extent.
    ///
    /// @param descriptor whether the descriptor is embedded
    static SparseLayout of(long bytes, boolean descriptor, boolean packed, boolean zeroes) throws BlockException {
        long tables = Math.ceilDiv(bytes, (long) GRAIN_BYTES * TABLE_ENTRIES);
        long directory = Math.ceilDiv(tables * Integer.BYTES, SECTOR_BYTES);
        long first = 1 + DESCRIPTOR_SECTORS;
        long half = directory + tables * TABLE_ENTRIES * Integer.BYTES / SECTOR_BYTES;
        long grain = GRAIN_BYTES / SECTOR_BYTES;
        long data = Math.ceilDiv(first + 2 * half, grain) * grain;
        if (data + Math.ceilDiv(bytes, SECTOR_BYTES) >= 1L << 32) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot create the VMDK image: a sparse extent must be smaller than 2 TiB; use -o "
                            + "subformat=twoGbMaxExtentSparse or monolithicFlat");
        }
        return new SparseLayout(
                Math.ceilDiv(bytes, SECTOR_BYTES) * SECTOR_BYTES,
                GRAIN_BYTES,
                new Levels((first + half) * SECTOR_BYTES, first * SECTOR_BYTES, TABLE_ENTRIES, SECTOR_BYTES),
                data * SECTOR_BYTES,
                descriptor ? SECTOR_BYTES : 0,
                descriptor ? DESCRIPTOR_SECTORS * SECTOR_BYTES : 0,
                packed,
                zeroes);
    }

    /// Encodes the header of a new extent.
    ByteBuffer header() {
        ByteBuffer header = ByteBuffer.allocate(SECTOR_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        int flags = NEWLINES | TWO_TABLES;
        flags |= isPacked ? COMPRESSED | MARKERS : 0;
        flags |= hasZeroes ? ZEROED_GRAINS : 0;
        int version = isPacked ? 3 : hasZeroes ? 2 : 1;
        header.put(MAGIC.getBytes(StandardCharsets.US_ASCII)).putInt(version).putInt(flags);
        header.putLong(size / SECTOR_BYTES).putLong(blockBytes / SECTOR_BYTES);
        header.putLong(descriptorStart / SECTOR_BYTES).putLong(descriptorBytes / SECTOR_BYTES);
        header.putInt(TABLE_ENTRIES).putLong(levels.copy() / SECTOR_BYTES);
        header.putLong(levels.offset() / SECTOR_BYTES).putLong(dataStart / SECTOR_BYTES);
        header.put((byte) 0).put("\n \r\n".getBytes(StandardCharsets.US_ASCII));
        return header.putShort((short) (isPacked ? 1 : 0)).rewind();
    }

    /// Encodes a grain directory of a new extent. Its tables follow it directly.
    ///
    /// @param start the file offset of the directory
    ByteBuffer directory(long start) {
        int tables = (int) Math.ceilDiv(size, blockBytes * TABLE_ENTRIES);
        int bytes = Math.ceilDiv(tables * Integer.BYTES, SECTOR_BYTES) * SECTOR_BYTES;
        ByteBuffer directory = ByteBuffer.allocate(bytes).order(ByteOrder.LITTLE_ENDIAN);
        long table = (start + bytes) / SECTOR_BYTES;
        for (int index = 0; index < tables; index++) {
            directory.putInt((int) table);
            table += TABLE_ENTRIES * Integer.BYTES / SECTOR_BYTES;
        }
        return directory.rewind();
    }

    @Override
    public Page.Form form() {
        return new Page.Form(Integer.BYTES, ByteOrder.LITTLE_ENDIAN);
    }

    @Override
    public Run.Kind kind(long entry) {
        if (entry == 0) {
            return Run.Kind.UNALLOCATED;
        }
        if (entry == 1 && hasZeroes) {
            return Run.Kind.ZERO;
        }
        return isPacked ? Run.Kind.PACKED : Run.Kind.DATA;
    }

    @Override
    public long place(long entry) {
        return entry * SECTOR_BYTES;
    }

    @Override
    public long entry(long place) {
        return (place / SECTOR_BYTES) & 0xffff_ffffL;
    }

    @Override
    public long absent() {
        return 0;
    }

    @Override
    public long zero() {
        return hasZeroes ? 1 : 0;
    }

    @Override
    public boolean packs() {
        return isPacked;
    }

    @Override
    public byte[] unpack(HostFile file, Backing backing, long entry, long block) throws BlockException {
        ByteBuffer marker = ByteBuffer.allocate(MARKER_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        file.read(place(entry), marker);
        long length = Integer.toUnsignedLong(marker.getInt(8));
        if (length > 2 * blockBytes + SECTOR_BYTES) {
            throw file.corrupt("grain %d has an invalid compressed size of %d bytes".formatted(block, length));
        }
        byte[] packed = new byte[(int) length];
        file.read(place(entry) + MARKER_BYTES, ByteBuffer.wrap(packed));
        return Deflated.read(packed, false, (int) blockBytes, file, block);
    }

    @Override
    public ByteBuffer pack(long block, ByteBuffer contents) {
        ByteBuffer packed =
                ByteBuffer.allocate(MARKER_BYTES + 2 * (int) blockBytes).order(ByteOrder.LITTLE_ENDIAN);
        Deflater deflater = new Deflater();
        try {
            deflater.setInput(contents);
            deflater.finish();
            packed.position(MARKER_BYTES);
            int length = deflater.deflate(packed);
            packed.putLong(0, block * blockBytes / SECTOR_BYTES).putInt(8, length);
        } finally {
            deflater.end();
        }
        int end = Math.ceilDiv(packed.position(), SECTOR_BYTES) * SECTOR_BYTES;
        return packed.rewind().limit(end);
    }
}
