package dev.lockstep.block.qcow2.layout;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/// An entry of the bitmap directory; see "Bitmap directory" in the specification.
///
/// @param name unique within the image
/// @param tableOffset the file offset of its bitmap table
/// @param tableEntries the number of entries in that table
/// @param inUse whether the last writer did not store it, so that it is inconsistent
/// @param auto whether it records writes
/// @param extraDataCompatible whether it may be used despite unknown extra data
/// @param granularityBits log2 of the number of bytes per bit
/// @param extraData unknown data; read-only
public record BitmapEntry(
        String name,
        long tableOffset,
        int tableEntries,
        boolean inUse,
        boolean auto,
        boolean extraDataCompatible,
        int granularityBits,
        ByteBuffer extraData) {

    /// The size of an entry with the shortest name.
    static final int BYTES_MIN = 32;

    /// QEMU's limits.
    public static final int NAME_BYTES_MAX = 1023;

    /// The minimum granularity: 512 bytes.
    public static final int GRANULARITY_BITS_MIN = 9;

    /// The maximum granularity: 2 GiB.
    public static final int GRANULARITY_BITS_MAX = 31;

    /// The maximum length of a bitmap table. The bitmap itself is limited by [#BITMAP_BYTES_MAX]; 128 Mi entries of
    /// 8 bytes would take 1 GiB.
    public static final int TABLE_ENTRIES_MAX = 1 << 27;

    /// The maximum size of a bitmap: 512 MiB.
    public static final long BITMAP_BYTES_MAX = 512L << 20;

    private static final int FIXED_BYTES = 24;
    private static final int IN_USE = 1;
    private static final int AUTO = 2;
    private static final int EXTRA_DATA_COMPATIBLE = 4;
    private static final int RESERVED_FLAGS = ~(IN_USE | AUTO | EXTRA_DATA_COMPATIBLE);
    private static final int TYPE_DIRTY_TRACKING = 1;

    /// Takes a copy of the bytes.
    public BitmapEntry {
        extraData = new UnknownExtension(0, extraData).data();
    }

    /// Returns the unknown extra data, from position to limit.
    @Override
    public ByteBuffer extraData() {
        return extraData.duplicate();
    }

    /// Parses a bitmap directory.
    ///
    /// @param directory the whole directory
    /// @param header gives the number of entries
    /// @param description prefixes every error message
    /// @throws BlockException if an entry is invalid
    public static List<BitmapEntry> parseDirectory(ByteBuffer directory, Header header, String description)
            throws BlockException {
        BitmapsExtension extension = header.bitmaps();
        int count = extension == null ? 0 : extension.count();
        ByteBuffer bytes = directory.slice();
        List<BitmapEntry> entries = new ArrayList<>();
        Set<String> names = new HashSet<>();
        for (int index = 0; index < count; index++) {
            BitmapEntry entry = new Reader(bytes, header, index, description).read();
            if (!names.add(entry.name)) {
                throw corrupt(description, index, "its name is not unique");
            }
            entries.add(entry);
        }
        if (bytes.hasRemaining()) {
            throw corrupt(
                    description, count - 1, "%d bytes of the directory follow the last".formatted(bytes.remaining()));
        }
        return entries;
    }

    /// The bytes of a bitmap directory.
    public static ByteBuffer encodeDirectory(List<BitmapEntry> entries) {
        int bytes = entries.stream().mapToInt(BitmapEntry::bytes).sum();
        ByteBuffer directory = ByteBuffer.allocate(bytes);
        for (BitmapEntry entry : entries) {
            int end = directory.position() + entry.bytes();
            entry.write(directory);
            directory.position(end);
        }
        return directory.flip();
    }

    /// Returns a copy with another table.
    public BitmapEntry withTable(long offset, int entries) {
        return new BitmapEntry(name, offset, entries, inUse, auto, extraDataCompatible, granularityBits, extraData);
    }

    /// Returns a copy with other flags.
    public BitmapEntry withFlags(boolean changedInUse, boolean changedAuto) {
        return new BitmapEntry(
                name,
                tableOffset,
                tableEntries,
                changedInUse,
                changedAuto,
                extraDataCompatible,
                granularityBits,
                extraData);
    }

    private void write(ByteBuffer out) {
        byte[] nameBytes = RecordedNames.encode(name);
        out.putLong(tableOffset).putInt(tableEntries);
        out.putInt((inUse ? IN_USE : 0) | (auto ? AUTO : 0) | (extraDataCompatible ? EXTRA_DATA_COMPATIBLE : 0));
        out.put((byte) TYPE_DIRTY_TRACKING).put((byte) granularityBits);
        out.putShort((short) nameBytes.length).putInt(extraData.remaining());
        out.put(extraData()).put(nameBytes);
    }

    /// Returns the size of a directory entry without extra data.
    public static int bytes(String name) {
        return HeaderFormat.padded(FIXED_BYTES + RecordedNames.encode(name).length);
    }

    private int bytes() {
        return HeaderFormat.padded(FIXED_BYTES + extraData.remaining() + RecordedNames.encode(name).length);
    }

    private static BlockException corrupt(String description, int index, String reason) {
        return new BlockException(
                Kind.CORRUPT, "%s: qcow2 bitmap directory: entry %d: %s".formatted(description, index, reason));
    }

    /// Reads one entry.
    private record Reader(ByteBuffer in, Header header, int index, String description) {
        BitmapEntry read() throws BlockException {
            require(in.remaining() >= FIXED_BYTES, "the directory ends within it");
            int end = in.position();
            long tableOffset = in.getLong();
            int tableEntries = in.getInt();
            int flags = in.getInt();
            int type = in.get();
            int granularityBits = in.get();
            int nameBytes = Short.toUnsignedInt(in.getShort());
            int extraBytes = in.getInt();
            require(nameBytes > 0 && nameBytes <= NAME_BYTES_MAX, "name_size is " + nameBytes);
            require(extraBytes >= 0 && extraBytes <= in.remaining() - nameBytes, "the directory ends within it");
            end += HeaderFormat.padded(FIXED_BYTES + extraBytes + nameBytes);
            ByteBuffer extra = in.slice(in.position(), extraBytes);
            byte[] name = new byte[nameBytes];
            in.position(in.position() + extraBytes).get(name);
            require(end <= in.limit(), "the directory ends within it");
            in.position(end);
            require((flags & RESERVED_FLAGS) == 0, "flags are 0x%x".formatted(flags));
            require(type == TYPE_DIRTY_TRACKING, "type is %d".formatted(type & 0xff));
            checkTable(tableOffset, tableEntries, granularityBits);
            return new BitmapEntry(
                    RecordedNames.decode(name),
                    tableOffset,
                    tableEntries,
                    (flags & IN_USE) != 0,
                    (flags & AUTO) != 0,
                    (flags & EXTRA_DATA_COMPATIBLE) != 0,
                    granularityBits,
                    extra);
        }

        private void checkTable(long offset, int entries, int granularityBits) throws BlockException {
            require(
                    granularityBits >= GRANULARITY_BITS_MIN && granularityBits <= GRANULARITY_BITS_MAX,
                    "granularity_bits is %d".formatted(granularityBits & 0xff));
            require(
                    entries > 0
                            && entries <= TABLE_ENTRIES_MAX
                            && (long) entries << header.clusterBits() <= BITMAP_BYTES_MAX,
                    "bitmap_table_size is " + Integer.toUnsignedString(entries));
            require(offset > 0 && offset % header.clusterBytes() == 0, "bitmap_table_offset is 0x%x".formatted(offset));
        }

        private void require(boolean valid, String reason) throws BlockException {
            if (!valid) {
                throw corrupt(description, index, reason);
            }
        }
    }
}
