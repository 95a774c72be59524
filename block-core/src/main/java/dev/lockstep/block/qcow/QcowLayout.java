package dev.lockstep.block.qcow;

import dev.lockstep.block.BlockException;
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

/// The validated header of a qcow image.
///
/// @param clusterBits log2 of the cluster size
/// @param tableBits log2 of the number of entries in an L2 table
/// @param upperStart the file offset of the L1 table
/// @param backingFile the backing file's name, or empty
record QcowLayout(long size, int clusterBits, int tableBits, long upperStart, String backingFile)
        implements TableLayout {
    static final int HEADER_BYTES = 48;

    private static final int MAGIC = 0x514649fb;
    private static final int NAME_BYTES_MAX = 1023;
    private static final long PACKED = Long.MIN_VALUE;

    static QcowLayout read(HostFile file) throws BlockException {
        Fields header = Fields.read(file, "qcow", 0, HEADER_BYTES, ByteOrder.BIG_ENDIAN);
        header.require(header.bytes().getInt(0) == MAGIC && header.u32(4) == 1, "its signature is missing");
        if (header.u32(36) != 0) {
            throw header.unsupported(
                    "encrypted qcow version 1 images are not supported; convert the image with qemu-img");
        }
        int clusterBits = header.bytes().get(32);
        int tableBits = header.bytes().get(33);
        header.require(
                clusterBits >= 9 && clusterBits <= 16 && tableBits >= 6 && tableBits <= 13,
                "cluster_bits is %d and l2_bits is %d",
                clusterBits,
                tableBits);
        long size = header.u64(24);
        long upper = header.u64(40);
        long tables = Math.ceilDiv(size, 1L << (clusterBits + tableBits));
        header.require(
                size >= 0
                        && upper >= HEADER_BYTES
                        && upper % Long.BYTES == 0
                        && tables <= Integer.MAX_VALUE / Long.BYTES
                        && upper <= file.size() - tables * Long.BYTES,
                "the table of a disk of %d bytes does not lie in the file at %d",
                size,
                upper);
        return new QcowLayout(size, clusterBits, tableBits, upper, name(header));
    }

    private static String name(Fields header) throws BlockException {
        long start = header.u64(8);
        long length = start == 0 ? 0 : header.u32(16);
        header.require(
                length <= NAME_BYTES_MAX && start >= 0 && start <= header.file().size(),
                "its backing file's name has %d bytes at %d",
                length,
                start);
        byte[] name = new byte[(int) length];
        header.file().read(start, ByteBuffer.wrap(name));
        return new String(name, StandardCharsets.UTF_8);
    }

    /// Returns the layout of a new image. With a backing file, clusters are small to keep copy-on-write
    /// cheap.
    static QcowLayout of(long bytes, String backingFile) throws BlockException {
        boolean above = !backingFile.isEmpty();
        int name = backingFile.getBytes(StandardCharsets.UTF_8).length;
        if (name > NAME_BYTES_MAX || Math.ceilDiv(bytes, 2L << 20) > Integer.MAX_VALUE / Long.BYTES) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    "cannot create the qcow image: its size must be below 512 TiB, and its backing file name at most 1023 bytes");
        }
        return new QcowLayout(
                Math.ceilDiv(bytes, 512) * 512,
                above ? 9 : 12,
                above ? 12 : 9,
                Math.ceilDiv(HEADER_BYTES + name, 8L) * Long.BYTES,
                backingFile);
    }

    /// Encodes the header of a new image, followed by the backing file name.
    ByteBuffer header() {
        byte[] name = backingFile.getBytes(StandardCharsets.UTF_8);
        ByteBuffer header = ByteBuffer.allocate(HEADER_BYTES + name.length);
        header.putInt(MAGIC).putInt(1).putLong(name.length == 0 ? 0 : HEADER_BYTES);
        header.putInt(name.length).putInt(0).putLong(size);
        header.put((byte) clusterBits).put((byte) tableBits).putShort((short) 0).putInt(0);
        return header.putLong(upperStart).put(name).rewind();
    }

    @Override
    public long blockBytes() {
        return 1L << clusterBits;
    }

    @Override
    public Page.Form form() {
        return new Page.Form(Long.BYTES, ByteOrder.BIG_ENDIAN);
    }

    @Override
    public Levels levels() {
        return new Levels(upperStart, 0, 1L << tableBits, 1);
    }

    @Override
    public long dataStart() {
        return upperStart + Math.ceilDiv(size, 1L << (clusterBits + tableBits)) * Long.BYTES;
    }

    @Override
    public Run.Kind kind(long entry) {
        if (entry == 0) {
            return Run.Kind.UNALLOCATED;
        }
        return (entry & PACKED) == 0 ? Run.Kind.DATA : Run.Kind.PACKED;
    }

    /// In the entry of a compressed cluster, the bits above the offset hold the compressed size.
    @Override
    public long place(long entry) {
        return (entry & PACKED) == 0 ? entry : entry & ((1L << (63 - clusterBits)) - 1);
    }

    @Override
    public long entry(long place) {
        return place;
    }

    @Override
    public long absent() {
        return 0;
    }

    @Override
    public long aligned(long place) {
        return Math.ceilDiv(place, blockBytes()) * blockBytes();
    }

    @Override
    public byte[] unpack(HostFile file, Backing backing, long entry, long block) throws BlockException {
        byte[] packed = new byte[(int) ((entry >>> (63 - clusterBits)) & (blockBytes() - 1))];
        file.read(place(entry), ByteBuffer.wrap(packed));
        return Deflated.read(packed, true, (int) blockBytes(), file, block);
    }
}
