package dev.lockstep.block.vhd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Set;
import java.util.UUID;

/// The footer of a VHD.
///
/// @param size the virtual disk size in bytes
/// @param headerOffset the file offset of the dynamic header, if the type has one
/// @param bytes the encoded footer
record Footer(DiskType type, long size, long headerOffset, ByteBuffer bytes) {
    static final int BYTES = 512;

    static final Instant EPOCH = Instant.parse("2000-01-01T00:00:00Z");

    private static final String COOKIE = "conectix";
    private static final int TYPE = 60;
    private static final int CHECKSUM = 64;
    private static final int ID = 68;

    /// The creator applications that derive the disk size from the geometry.
    private static final Set<String> BY_GEOMETRY = Set.of("vpc ", "qemu");

    /// Reads the footer or its copy at the start of the file. In a fixed image the first sector is
    /// guest data and is never used, so that a guest cannot choose what is opened.
    ///
    /// @param sizeBy the source of the disk size: `chs`, `current_size`, or empty to choose by creator
    ///     application
    static Footer read(HostFile file, String sizeBy) throws BlockException {
        Fields last = Fields.read(file, "VHD", Math.max(0, file.size() - BYTES), BYTES, ByteOrder.BIG_ENDIAN);
        Fields first = Fields.read(file, "VHD", 0, BYTES, ByteOrder.BIG_ENDIAN);
        boolean copied = isValid(first) || (!isValid(last) && first.has(0, COOKIE));
        Fields chosen = copied && !isFixed(last) && !isFixed(first) ? first : last;
        chosen.require(chosen.has(0, COOKIE), "neither its first nor its last sector is a footer");
        chosen.require(isValid(chosen), "the footer's checksum is wrong; restore the file from a backup");
        return of(chosen, sizeBy);
    }

    private static boolean isValid(Fields fields) {
        return fields.has(0, COOKIE) && fields.bytes().getInt(CHECKSUM) == checksum(fields.bytes(), CHECKSUM);
    }

    /// Returns the unique ID of the image.
    UUID id() {
        return new UUID(bytes.getLong(ID), bytes.getLong(ID + Long.BYTES));
    }

    private static boolean isFixed(Fields fields) {
        return fields.has(0, COOKIE) && fields.u32(TYPE) == DiskType.FIXED.code();
    }

    private static Footer of(Fields fields, String sizeBy) throws BlockException {
        long code = fields.u32(TYPE);
        DiskType type = code == 2 ? DiskType.FIXED : DiskType.DYNAMIC;
        type = code == 4 ? DiskType.DIFFERENCING : type;
        fields.require(type.code() == code, "its type is %d, not 2, 3 or 4", code);
        ByteBuffer bytes = fields.bytes();
        byte[] creator = new byte[4];
        bytes.get(28, creator);
        Chs geometry = new Chs(bytes.getShort(56) & 0xffff, bytes.get(58) & 0xff, bytes.get(59) & 0xff);
        long size = fields.u64(48);
        boolean byGeometry = switch (sizeBy) {
            case "chs" -> true;
            case "current_size" -> false;
            case "" -> BY_GEOMETRY.contains(new String(creator, StandardCharsets.ISO_8859_1));
            default ->
                throw new BlockException(
                        Kind.INVALID, "force_size_calc must be chs or current_size, not '%s'".formatted(sizeBy));
        };
        size = byGeometry ? geometry.length(size) : size;
        long most = type == DiskType.FIXED ? fields.file().size() - BYTES : Long.MAX_VALUE;
        fields.require(size >= 0 && size % BYTES == 0 && size <= most, "its disk size is %d bytes", size);
        return new Footer(type, size, fields.u64(16), bytes);
    }

    /// Returns the footer of a new image.
    ///
    /// @param exact whether readers should use the size field instead of the geometry
    static Footer of(DiskType type, long size, Chs geometry, boolean exact) {
        long header = type == DiskType.FIXED ? -1 : BYTES;
        ByteBuffer bytes = ByteBuffer.allocate(BYTES);
        bytes.put(COOKIE.getBytes(StandardCharsets.US_ASCII)).putInt(2).putInt(0x0001_0000);
        bytes.putLong(header);
        bytes.putInt((int) Duration.between(EPOCH, Instant.now()).toSeconds());
        bytes.put((exact ? "qem2" : "qemu").getBytes(StandardCharsets.US_ASCII)).putInt(0x0005_0003);
        bytes.put("Wi2k".getBytes(StandardCharsets.US_ASCII)).putLong(size).putLong(size);
        bytes.putShort((short) geometry.cylinders()).put((byte) geometry.heads());
        bytes.put((byte) geometry.sectors()).putInt(type.code()).putInt(0);
        UUID id = UUID.randomUUID();
        bytes.putLong(id.getMostSignificantBits()).putLong(id.getLeastSignificantBits());
        bytes.rewind().putInt(CHECKSUM, checksum(bytes, CHECKSUM));
        return new Footer(type, size, header, bytes);
    }

    /// Returns the one's complement of the sum of all bytes except the checksum field at `place`.
    static int checksum(ByteBuffer bytes, int place) {
        int sum = 0;
        for (int at = 0; at < bytes.limit(); at++) {
            sum += at >= place && at < place + Integer.BYTES ? 0 : bytes.get(at) & 0xff;
        }
        return ~sum;
    }
}
