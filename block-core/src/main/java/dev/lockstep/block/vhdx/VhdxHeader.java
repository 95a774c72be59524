package dev.lockstep.block.vhdx;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.UUID;
import java.util.zip.CRC32C;

/// The current one of a VHDX's two headers.
///
/// @param place its file offset
/// @param bytes the encoded header
record VhdxHeader(long place, ByteBuffer bytes) {
    static final int BYTES = 4096;

    /// The end of the header section, which holds the headers and region tables.
    static final long END = 1 << 20;

    private static final long FIRST = 64 << 10;
    private static final long SECOND = 128 << 10;
    private static final int SEQUENCE = 8;
    private static final int FILE_CHANGED = 16;
    private static final int DATA_CHANGED = 32;
    private static final int LOG = 48;
    private static final int LOG_LENGTH = 68;
    private static final String SIGNATURE = "head";

    static VhdxHeader read(HostFile file) throws BlockException {
        Fields first = Fields.read(file, "VHDX", FIRST, BYTES, ByteOrder.LITTLE_ENDIAN);
        Fields second = Fields.read(file, "VHDX", SECOND, BYTES, ByteOrder.LITTLE_ENDIAN);
        boolean one = isValid(first, SIGNATURE);
        boolean two = isValid(second, SIGNATURE);
        first.require(one || two, "both headers are damaged");
        boolean later = two && (!one || second.u64(SEQUENCE) > first.u64(SEQUENCE));
        Fields current = later ? second : first;
        current.require(current.bytes().getShort(66) == 1, "its version is not 1");
        return new VhdxHeader(later ? SECOND : FIRST, current.bytes());
    }

    /// Returns whether a structure has the given signature and a valid checksum at offset 4.
    static boolean isValid(Fields fields, String signature) {
        return fields.has(0, signature) && fields.bytes().getInt(4) == checksum(fields.bytes());
    }

    /// Returns the CRC-32C of a structure, with its checksum field taken as 0.
    static int checksum(ByteBuffer bytes) {
        CRC32C sum = new CRC32C();
        sum.update(bytes.slice(0, 4));
        sum.update(new byte[4]);
        sum.update(bytes.slice(8, bytes.limit() - 8));
        return (int) sum.getValue();
    }

    /// Returns the header of a new image.
    static VhdxHeader of(long logStart, long logBytes) {
        ByteBuffer bytes = ByteBuffer.allocate(BYTES).order(ByteOrder.LITTLE_ENDIAN);
        bytes.put(SIGNATURE.getBytes(StandardCharsets.US_ASCII)).putShort(66, (short) 1);
        bytes.putInt(LOG_LENGTH, (int) logBytes).putLong(LOG_LENGTH + 4, logStart);
        return new VhdxHeader(SECOND, bytes.rewind());
    }

    /// Returns the file offset of the log.
    long logStart() {
        return bytes.getLong(LOG_LENGTH + 4);
    }

    long logBytes() {
        return Integer.toUnsignedLong(bytes.getInt(LOG_LENGTH));
    }

    /// Returns the GUID that valid log entries carry, or zero if there is nothing to replay.
    UUID log() {
        return new UUID(bytes.getLong(LOG), bytes.getLong(LOG + 8));
    }

    /// Returns the DataWriteGuid, which changes when the disk is written, in its text form.
    String dataWriteGuid() {
        long high = (long) bytes.getInt(DATA_CHANGED) << 32
                | (bytes.getShort(DATA_CHANGED + 4) & 0xffffL) << 16
                | (bytes.getShort(DATA_CHANGED + 6) & 0xffffL);
        return new UUID(high, Long.reverseBytes(bytes.getLong(DATA_CHANGED + 8))).toString();
    }

    boolean hasLog() {
        return !log().equals(new UUID(0, 0));
    }

    /// Writes both headers in turn, marking the log as empty.
    ///
    /// @param changed whether the disk is about to be modified, which requires new write GUIDs
    VhdxHeader rewrite(HostFile file, boolean changed) throws BlockException {
        VhdxHeader next = this;
        for (int round = 0; round < 2; round++) {
            ByteBuffer copy = ByteBuffer.allocate(BYTES).order(ByteOrder.LITTLE_ENDIAN);
            copy.put(next.bytes.duplicate().rewind()).rewind();
            copy.putLong(SEQUENCE, copy.getLong(SEQUENCE) + 1);
            copy.putLong(LOG, 0).putLong(LOG + 8, 0);
            if (changed && round == 0) {
                put(copy, FILE_CHANGED, UUID.randomUUID());
                put(copy, DATA_CHANGED, UUID.randomUUID());
            }
            copy.putInt(4, checksum(copy));
            next = new VhdxHeader(next.place == FIRST ? SECOND : FIRST, copy);
            file.write(next.place, copy.duplicate());
            file.sync();
        }
        return next;
    }

    private static void put(ByteBuffer bytes, int at, UUID id) {
        bytes.putLong(at, id.getMostSignificantBits()).putLong(at + 8, id.getLeastSignificantBits());
    }
}
