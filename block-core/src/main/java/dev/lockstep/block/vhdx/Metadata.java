package dev.lockstep.block.vhdx;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.UUID;

/// Reads and writes the region table and the metadata table of a VHDX. GUIDs are hexadecimal strings in
/// on-disk byte order.
final class Metadata {
    static final String TABLE = "6677c22d23f600429d64115e9bfd4a08";
    static final String ITEMS = "06a27c8b90479a4bb8fe575f050f886e";
    static final String PARAMETERS = "3767a1ca36fa434db3b633f0aa44e76b";
    static final String DISK_BYTES = "2442a52f1bcd7648b2115dbed83bf4b8";
    static final String DISK_IDENTITY = "ab12cabee6b2234593efc309e000c746";
    static final String LOGICAL_SECTOR_SIZE = "1dbf41816fa90947ba47f233a8faab5f";
    static final String PHYSICAL_SECTOR_SIZE = "c748a3cd5d4471449cc9e9885251c556";

    /// The parent locator, present only in a differencing disk.
    static final String PARENT = "2d5fd3a80bb34d45abf7d3d84834ab0c";

    private static final List<Long> REGION_LISTS = List.of(192L << 10, 256L << 10);
    private static final int LIST_BYTES = 64 << 10;
    private static final int ENTRIES_MAX = 2047;
    private static final int ENTRY_BYTES = 32;
    private static final int ITEMS_START = 64 << 10;

    private Metadata() {}

    /// The position of a region or metadata item in the file.
    record Place(long start, long bytes, boolean required) {
        long end() {
            return start + bytes;
        }
    }

    /// Reads the first intact copy of the region table.
    static Map<String, Place> regions(HostFile file) throws BlockException {
        Fields list = null;
        for (long start : REGION_LISTS) {
            list = Fields.read(file, "VHDX", start, LIST_BYTES, ByteOrder.LITTLE_ENDIAN);
            if (VhdxHeader.isValid(list, "regi")) {
                return regions(list);
            }
        }
        throw file.corrupt("both region tables are damaged");
    }

    private static Map<String, Place> regions(Fields list) throws BlockException {
        long count = list.u32(8);
        list.require(count <= ENTRIES_MAX, "it has %d regions", count);
        Map<String, Place> regions = new TreeMap<>();
        for (int at = 16; at < 16 + count * ENTRY_BYTES; at += ENTRY_BYTES) {
            Place place = new Place(list.u64(at + 16), list.u32(at + 24), list.u32(at + 28) != 0);
            list.require(
                    place.start() >= VhdxHeader.END
                            && place.start() <= list.file().size() - place.bytes(),
                    "a region of %d bytes at %d lies outside of the file",
                    place.bytes(),
                    place.start());
            regions.put(identity(list, at), place);
        }
        return known(list, regions, List.of(TABLE, ITEMS));
    }

    /// Reads the metadata table.
    static Map<String, Place> items(HostFile file, Place region) throws BlockException {
        Fields list = Fields.read(file, "VHDX", region.start(), LIST_BYTES, ByteOrder.LITTLE_ENDIAN);
        list.require(list.has(0, "metadata"), "its metadata is missing");
        int count = list.bytes().getShort(10) & 0xffff;
        list.require(count <= ENTRIES_MAX, "it has %d metadata items", count);
        Map<String, Place> items = new TreeMap<>();
        for (int at = ENTRY_BYTES; at < (count + 1) * ENTRY_BYTES; at += ENTRY_BYTES) {
            long offset = list.u32(at + 16);
            long length = list.u32(at + 20);
            list.require(
                    offset + length <= region.bytes(),
                    "a metadata item of %d bytes at %d is outside its region",
                    length,
                    offset);
            boolean required = (list.u32(at + 24) & 4) != 0;
            items.put(identity(list, at), new Place(region.start() + offset, length, required));
        }
        return known(
                list, items, List.of(PARAMETERS, DISK_BYTES, DISK_IDENTITY, LOGICAL_SECTOR_SIZE, PHYSICAL_SECTOR_SIZE));
    }

    private static String identity(Fields list, int at) {
        return HexFormat.of().formatHex(list.bytes().array(), at, at + 16);
    }

    private static Map<String, Place> known(Fields list, Map<String, Place> found, List<String> identities)
            throws BlockException {
        for (String each : identities) {
            list.require(found.containsKey(each), "a required region or metadata item is missing: " + each);
        }
        for (Map.Entry<String, Place> each : found.entrySet()) {
            if (each.getValue().required()
                    && !identities.contains(each.getKey())
                    && !each.getKey().equals(PARENT)) {
                throw list.unsupported("the VHDX requires a region or metadata item that is not supported");
            }
        }
        return found;
    }

    /// Writes both copies of a new image's region table.
    static void writeRegions(Gate file, Place table, Place items) throws BlockException {
        ByteBuffer list = ByteBuffer.allocate(LIST_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        list.put("regi".getBytes(StandardCharsets.US_ASCII)).putInt(0).putInt(2).putInt(0);
        list.put(HexFormat.of().parseHex(TABLE)).putLong(table.start());
        list.putInt((int) table.bytes()).putInt(1);
        list.put(HexFormat.of().parseHex(ITEMS)).putLong(items.start());
        list.putInt((int) items.bytes()).putInt(1);
        list.rewind().putInt(4, VhdxHeader.checksum(list));
        for (long start : REGION_LISTS) {
            file.write(start, list.duplicate(), WriteFlag.NONE);
        }
    }

    /// Writes the metadata of a new image.
    static void writeItems(Gate file, Place region, long blockBytes, long size, boolean fixed) throws BlockException {
        ByteBuffer list = ByteBuffer.allocate(2 * ITEMS_START).order(ByteOrder.LITTLE_ENDIAN);
        list.put("metadata".getBytes(StandardCharsets.US_ASCII)).putShort(10, (short) 5);
        int at = ITEMS_START;
        at = item(list, 1, PARAMETERS, at, 8, 4);
        at = item(list, 2, DISK_BYTES, at, 8, 6);
        at = item(list, 3, DISK_IDENTITY, at, 16, 6);
        at = item(list, 4, LOGICAL_SECTOR_SIZE, at, 4, 6);
        item(list, 5, PHYSICAL_SECTOR_SIZE, at, 4, 6);
        list.position(ITEMS_START)
                .putInt((int) blockBytes)
                .putInt(fixed ? 1 : 0)
                .putLong(size);
        UUID id = UUID.randomUUID();
        list.putLong(id.getMostSignificantBits()).putLong(id.getLeastSignificantBits());
        list.putInt(512).putInt(512);
        file.write(region.start(), list.rewind(), WriteFlag.NONE);
    }

    private static int item(ByteBuffer list, int index, String identity, int offset, int length, int flags) {
        list.position(index * ENTRY_BYTES).put(HexFormat.of().parseHex(identity));
        list.putInt(offset).putInt(length).putInt(flags);
        return offset + length;
    }
}
