package dev.lockstep.block.qcow2.layout;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.nio.ByteBuffer;

/// The range `[start, end)` that a header occupies beyond the first sector.
public record HeaderSpace(int start, int end) {
    /// Returns the range of a valid header.
    static HeaderSpace of(ByteBuffer head) {
        int extensions = extensionsEnd(head);
        int name = (int) head.getLong(HeaderFormat.BACKING_FILE_OFFSET);
        int nameEnd = name == 0 ? 0 : name + head.getInt(HeaderFormat.BACKING_FILE_SIZE);
        boolean nameAlone = extensions <= SECTOR_BYTES && name >= SECTOR_BYTES;
        int end = Math.max(SECTOR_BYTES, Math.max(extensions, nameEnd));
        return new HeaderSpace(nameAlone ? name : SECTOR_BYTES, end);
    }

    private static int extensionsEnd(ByteBuffer head) {
        int at = HeaderFormat.V2_BYTES;
        if (head.getInt(4) > 2) {
            at = head.getInt(HeaderFormat.HEADER_LENGTH);
        }
        long name = head.getLong(HeaderFormat.BACKING_FILE_OFFSET);
        int end = name == 0 ? head.limit() : (int) name;
        while (at <= end - HeaderFormat.EXTENSION_BYTES && head.getInt(at) != HeaderFormat.EXTENSIONS_END) {
            at += HeaderFormat.EXTENSION_BYTES + HeaderFormat.padded(head.getInt(at + 4));
        }
        return Math.min(at + HeaderFormat.EXTENSION_BYTES, end);
    }

    /// Returns the size of the range.
    public int bytes() {
        return end - start;
    }

    /// Returns whether it overlaps another range.
    boolean overlaps(int otherStart, int otherEnd) {
        return otherEnd > start && otherStart < end;
    }

    /// Returns the part that is outside another range.
    HeaderSpace beyond(int otherStart, int otherEnd) {
        return overlaps(otherStart, otherEnd) ? new HeaderSpace(Math.min(otherEnd, end), end) : this;
    }

    /// Rounds up to a sector boundary.
    static int sectorEnd(int bytes) {
        return (bytes + SECTOR_BYTES - 1) & -SECTOR_BYTES;
    }
}
