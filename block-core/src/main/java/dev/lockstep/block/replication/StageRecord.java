package dev.lockstep.block.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// The stage in which a secondary opens after a restart. It is a header extension of the active and the hidden
/// qcow2 image, so it stays with their data, changes atomically and needs no free space.
///
/// The extension has 24 bytes, big-endian: the stage's code (1), whether the image is the active disk (1), the
/// serial number (6), the session (8), the target (4), and the CRC-32C of all that (4).
///
/// @param serial makes each record differ from the last, so that a write of uncertain outcome is always replaced
/// @param session a random number that both images receive when replication starts
/// @param target the hash of the target disk's file name, without its directory
record StageRecord(Stage stage, boolean isActive, long serial, long session, int target) {
    /// `LSco`.
    private static final int TYPE = 0x4c53636f;

    private static final int BYTES = 24;
    private static final int CHECKSUM_OFFSET = BYTES - Integer.BYTES;
    private static final long SERIAL_MASK = (1L << 48) - 1;

    /// The stages that are stored. The index is the code.
    private static final List<Stage> CODES =
            List.of(Stage.STOPPED, Stage.NO_CHECKPOINT, Stage.SUSPENDED, Stage.FAILED, Stage.COMMITTING);

    /// Returns an image's record, or null if it has none. A damaged record has the stage [Stage#UNKNOWN].
    static @Nullable StageRecord read(BlockDevice image) {
        return image instanceof Qcow2Device qcow2 ? read(qcow2.header()) : null;
    }

    static @Nullable StageRecord read(Header header) {
        for (UnknownExtension extension : header.unknownExtensions()) {
            if (extension.type() == TYPE) {
                return decode(extension.data());
            }
        }
        return null;
    }

    private static StageRecord decode(ByteBuffer data) {
        if (data.remaining() != BYTES
                || data.getInt(CHECKSUM_OFFSET) != checksum(data)
                || Byte.toUnsignedInt(data.get(0)) >= CODES.size()) {
            return new StageRecord(Stage.UNKNOWN, false, 0, 0, 0);
        }
        return new StageRecord(
                CODES.get(data.get(0)), data.get(1) != 0, data.getLong() & SERIAL_MASK, data.getLong(), data.getInt());
    }

    static boolean fitsIn(BlockDevice image) {
        return image instanceof Qcow2Device;
    }

    /// Stores the record durably, if the image's format has a place for it.
    void write(BlockDevice image) throws BlockException {
        if (image instanceof Qcow2Device qcow2) {
            ByteBuffer data =
                    ByteBuffer.allocate(BYTES).putLong(serial).putLong(session).putInt(target);
            data.put(0, (byte) CODES.indexOf(stage)).put(1, (byte) (isActive ? 1 : 0));
            qcow2.storeExtension(
                    new UnknownExtension(TYPE, data.putInt(checksum(data)).flip()));
        }
    }

    private static int checksum(ByteBuffer data) {
        CRC32C crc = new CRC32C();
        crc.update(data.slice(0, CHECKSUM_OFFSET));
        return (int) crc.getValue();
    }

    /// Whether an overlay has writes of its own. In a qcow2 image without a record, zeroes count as preallocation.
    static boolean hasWrites(BlockDevice image) throws BlockException {
        boolean countsZeroes = read(image) != null || !fitsIn(image);
        long at = 0;
        while (at < image.size()) {
            for (Extent extent : image.extents(at, image.size() - at)) {
                if (extent.depth() == 1 && (countsZeroes || extent.kind() == Extent.Kind.DATA)) {
                    return true;
                }
                at = extent.end();
            }
        }
        return false;
    }
}
