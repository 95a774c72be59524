package dev.lockstep.block.vmdk;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.table.Page;
import dev.lockstep.block.table.Run;
import dev.lockstep.block.table.TableLayout;
import java.nio.ByteOrder;

/// The layout of a SESPARSE extent, which ESXi uses for snapshots on VMFS 6. Read-only.
///
/// Grains have 4 KiB. Directory and table entries have 64 bits: a type in the top four, and an
/// index into the area of tables or of grains in the rest.
///
/// @param tablesStart the file offset of the first grain table
/// @param dataStart the file offset of the first grain
record SeSparseLayout(long size, Levels levels, long tablesStart, long dataStart) implements TableLayout {
    private static final int GRAIN_BYTES = 4096;
    private static final int TABLE_ENTRIES = 4096;
    private static final int TABLE_BYTES = TABLE_ENTRIES * Long.BYTES;
    private static final long MAGIC = 0xcafe_babeL;
    private static final long VOLATILE_MAGIC = 0xcafe_cafeL;
    private static final long VERSION = 0x2_0000_0001L;

    /// The upper half of a directory entry that points to a table.
    private static final long TABLE_PRESENT = 0x1000_0000L;

    private static final int TYPE_SHIFT = 60;
    private static final int UNMAPPED = 1;
    private static final int ZEROED = 2;
    private static final int ALLOCATED = 3;

    /// Returned for a malformed entry, which the caller then reports as corruption.
    private static final long INVALID = -1;

    static boolean matches(HostFile file) throws BlockException {
        return header(file, 0).u64(0) == MAGIC;
    }

    private static Fields header(HostFile file, long offset) throws BlockException {
        return Fields.read(file, "SESPARSE", offset, SECTOR_BYTES, ByteOrder.LITTLE_ENDIAN);
    }

    static SeSparseLayout read(HostFile file) throws BlockException {
        Fields header = header(file, 0);
        header.require(header.u64(0) == MAGIC, "the signature is missing");
        if (header.u64(8) != VERSION
                || header.u64(24) != GRAIN_BYTES / SECTOR_BYTES
                || header.u64(32) != TABLE_BYTES / SECTOR_BYTES
                || header.u64(40) != 0) {
            throw header.unsupported("only SESPARSE version 2.1 with 4 KiB grains and no flags is supported;"
                    + " clone the disk with `vmkfstools -i`");
        }
        Fields state = header(file, offset(header, 80));
        state.require(state.u64(0) == VOLATILE_MAGIC, "the volatile header is missing");
        if (state.u64(24) != 0) {
            throw header.unsupported("the SESPARSE journal must be replayed first; copy the disk again after"
                    + " shutting down its VM, or clone it with `vmkfstools -i`");
        }
        long sectors = header.u64(16);
        long directory = offset(header, 128);
        long directorySectors = header.u64(136);
        header.require(
                sectors >= 0
                        && sectors <= Long.MAX_VALUE / SECTOR_BYTES / 2
                        && directorySectors <= (file.size() - directory) / SECTOR_BYTES
                        && directorySectors >= Math.ceilDiv(sectors, (long) TABLE_ENTRIES * GRAIN_BYTES / Long.BYTES),
                "the grain directory is too small for %d sectors, or extends past the end of the file",
                sectors);
        return new SeSparseLayout(
                sectors * SECTOR_BYTES,
                new Levels(directory, 0, TABLE_ENTRIES, 1),
                offset(header, 144),
                offset(header, 192));
    }

    /// Converts the sector number in a header field to a file offset.
    private static long offset(Fields header, int field) throws BlockException {
        long sector = header.u64(field);
        header.require(
                sector > 0 && sector <= header.file().size() / SECTOR_BYTES, "sector %d is outside the file", sector);
        return sector * SECTOR_BYTES;
    }

    @Override
    public long blockBytes() {
        return GRAIN_BYTES;
    }

    @Override
    public Page.Form form() {
        return new Page.Form(Long.BYTES, ByteOrder.LITTLE_ENDIAN);
    }

    @Override
    public long table(long entry) {
        if (entry == 0) {
            return 0;
        }
        return entry >>> Integer.SIZE == TABLE_PRESENT ? tablesStart + (entry & 0xffff_ffffL) * TABLE_BYTES : INVALID;
    }

    /// An unmapped grain reads as zeroes, as in QEMU.
    @Override
    public Run.Kind kind(long entry) {
        return switch ((int) (entry >>> TYPE_SHIFT)) {
            case UNMAPPED, ZEROED -> Run.Kind.ZERO;
            default -> entry == 0 ? Run.Kind.UNALLOCATED : Run.Kind.DATA;
        };
    }

    /// The low 12 bits of the grain's index are stored in bits 48 to 59, the rest in bits 0 to 47.
    @Override
    public long place(long entry) {
        long index = ((entry >>> 48) & 0xfff) | ((entry & 0xffff_ffff_ffffL) << 12);
        boolean valid = entry >>> TYPE_SHIFT == ALLOCATED && index < Long.MAX_VALUE / 2 / GRAIN_BYTES;
        return valid ? dataStart + index * GRAIN_BYTES : INVALID;
    }

    @Override
    public long entry(long place) {
        throw new IllegalStateException("SESPARSE extents are read-only");
    }

    @Override
    public long absent() {
        return 0;
    }
}
