package dev.lockstep.block.vhd;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.table.Page;
import dev.lockstep.block.table.Run;
import dev.lockstep.block.table.Sectors;
import dev.lockstep.block.table.TableLayout;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;

/// The validated headers of a dynamic or differencing VHD.
///
/// @param tableStart the file offset of the block allocation table
/// @param entries the number of entries in that table
record VhdLayout(Footer footer, long blockBytes, long tableStart, long entries) implements TableLayout {
    static final int HEADER_BYTES = 1024;

    private static final long NONE = 0xffff_ffffL;
    private static final int BLOCK_BYTES = 2 << 20;

    /// A block of a differencing disk is merged with its parent's data in memory.
    private static final int BLOCK_BYTES_MAX = 64 << 20;

    private static final String COOKIE = "cxsparse";
    private static final int CHECKSUM = 36;

    static Fields header(HostFile file, Footer footer) throws BlockException {
        Fields header =
                Fields.read(file, "VHD", Math.max(0, footer.headerOffset()), HEADER_BYTES, ByteOrder.BIG_ENDIAN);
        header.require(header.has(0, COOKIE), "there is no dynamic header at offset %d", footer.headerOffset());
        header.require(
                header.bytes().getInt(CHECKSUM) == Footer.checksum(header.bytes(), CHECKSUM),
                "the dynamic header's checksum is wrong; restore the file from a backup");
        return header;
    }

    static VhdLayout read(Fields header, Footer footer) throws BlockException {
        long block = header.u32(32);
        long entries = header.u32(28);
        long table = header.u64(16);
        header.require(
                block >= SECTOR_BYTES && Long.bitCount(block) == 1 && block <= BLOCK_BYTES_MAX,
                "its block size is %d bytes",
                block);
        header.require(
                footer.size() <= entries * block,
                "a disk of %d bytes does not fit into %d blocks",
                footer.size(),
                entries);
        header.require(
                table >= HEADER_BYTES
                        && table % SECTOR_BYTES == 0
                        && table <= header.file().size() - entries * Integer.BYTES,
                "its table of %d blocks at offset %d is outside the file",
                entries,
                table);
        return new VhdLayout(footer, block, table, entries);
    }

    /// Returns the layout of a new image.
    static VhdLayout of(Footer footer) {
        return new VhdLayout(
                footer, BLOCK_BYTES, Footer.BYTES + HEADER_BYTES, Math.ceilDiv(footer.size(), BLOCK_BYTES));
    }

    /// Encodes the dynamic header of a new image.
    ByteBuffer header() {
        ByteBuffer bytes = ByteBuffer.allocate(HEADER_BYTES);
        bytes.put(COOKIE.getBytes(StandardCharsets.US_ASCII)).putLong(-1).putLong(tableStart);
        bytes.putInt(0x0001_0000).putInt((int) entries).putInt((int) blockBytes);
        return bytes.rewind().putInt(CHECKSUM, Footer.checksum(bytes, CHECKSUM));
    }

    @Override
    public long size() {
        return footer.size();
    }

    @Override
    public Page.Form form() {
        return new Page.Form(Integer.BYTES, ByteOrder.BIG_ENDIAN);
    }

    @Override
    public Levels levels() {
        return Levels.flat(tableStart);
    }

    @Override
    public long dataStart() {
        return aligned(tableStart + entries * Integer.BYTES);
    }

    /// Blocks of a differencing disk are `PACKED`, because they must be merged with the parent's data.
    @Override
    public Run.Kind kind(long entry) {
        boolean above = footer.type() == DiskType.DIFFERENCING;
        if (entry == NONE) {
            return above ? Run.Kind.UNALLOCATED : Run.Kind.ZERO;
        }
        return above ? Run.Kind.PACKED : Run.Kind.DATA;
    }

    @Override
    public long place(long entry) {
        return entry * SECTOR_BYTES + prefixBytes();
    }

    @Override
    public long entry(long place) {
        return ((place - prefixBytes()) / SECTOR_BYTES) & NONE;
    }

    @Override
    public long absent() {
        return NONE;
    }

    @Override
    public int prefixBytes() {
        return (int) aligned(Math.ceilDiv(blockBytes, SECTOR_BYTES * Byte.SIZE));
    }

    @Override
    public byte[] unpack(HostFile file, Backing backing, long entry, long block) throws BlockException {
        byte[] bitmap = new byte[prefixBytes()];
        file.read(place(entry) - prefixBytes(), ByteBuffer.wrap(bitmap));
        Sectors sectors =
                new Sectors(SECTOR_BYTES, sector -> (bitmap[sector / Byte.SIZE] & (0x80 >> sector % Byte.SIZE)) != 0);
        return sectors.unite(file, place(entry), backing, block * blockBytes, blockBytes);
    }

    @Override
    public int footerBytes() {
        return Footer.BYTES;
    }

    /// Rewrites the footer after the last block.
    @Override
    public void beforeCommit(HostFile file, long end) throws BlockException {
        file.write(aligned(end), footer.bytes().duplicate().rewind());
    }
}
