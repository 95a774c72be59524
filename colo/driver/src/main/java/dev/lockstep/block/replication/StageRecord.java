package dev.lockstep.block.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.Extent;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.Features;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The stage in which a secondary opens after a restart. It is a header extension of the active and the hidden
/// qcow2 image, so it stays with their data, changes atomically and needs no free space.
///
/// The extension has 24 bytes, big-endian: the stage's code (1), the flags (1), the serial number (6), the session (8),
/// the target (4), and the CRC-32C of all that (4). Older releases take any flag for `isActive`.
///
/// @param isMarked on the active disk, whether the images received their autoclear bit with the record
/// @param serial makes each record differ from the last, so that a write of uncertain outcome is always replaced
/// @param session a random number that both images receive when replication starts
/// @param target the hash of the target disk's file name, without its directory
record StageRecord(Stage stage, boolean isActive, boolean isMarked, long serial, long session, int target) {
    private static final int TYPE = UnknownExtension.COLO_STAGE;
    private static final int ACTIVE = 1;
    private static final int MARKED = 2;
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
            return new StageRecord(Stage.UNKNOWN, false, false, 0, 0, 0);
        }
        Stage stage = CODES.get(data.get(0));
        int flags = data.get(1);
        long serial = data.getLong() & SERIAL_MASK;
        return new StageRecord(stage, flags != 0, (flags & MARKED) != 0, serial, data.getLong(), data.getInt());
    }

    /// Whether another program has opened an image for writing since the active disk's record was stored. QEMU
    /// preserves the records, but clears their autoclear bit.
    static boolean isOutdated(SecondaryDisk images) {
        StageRecord active = read(images.active());
        StageRecord hidden = read(images.hidden());
        // A crash may have come between the two records.
        boolean coversHidden = active != null && hidden != null && hidden.serial == active.serial;
        return active != null
                && active.isMarked
                && (lacksBit(images.active()) || (coversHidden && lacksBit(images.hidden())));
    }

    private static boolean lacksBit(BlockDevice image) {
        return image instanceof Qcow2Device qcow2
                && qcow2.header().version() > 2
                && (qcow2.header().features().autoclear() & Features.COLO_STAGE) == 0;
    }

    static boolean fitsIn(BlockDevice image) {
        return image instanceof Qcow2Device;
    }

    /// Stores the record durably, if the image's format has a place for it.
    void write(BlockDevice image) throws BlockException {
        if (image instanceof Qcow2Device qcow2) {
            ByteBuffer data =
                    ByteBuffer.allocate(BYTES).putLong(serial).putLong(session).putInt(target);
            data.put(0, (byte) CODES.indexOf(stage)).put(1, (byte) ((isActive ? ACTIVE : 0) | (isMarked ? MARKED : 0)));
            qcow2.storeExtension(
                    new UnknownExtension(TYPE, data.putInt(checksum(data)).flip()));
        }
    }

    private static int checksum(ByteBuffer data) {
        return Digests.crc32c(data.slice(0, CHECKSUM_OFFSET));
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
