package dev.lockstep.block.vhdx;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.Parent;
import dev.lockstep.block.vhdx.Metadata.Place;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;

/// Parses the parent locator of a differencing VHDX.
final class ParentLocator {
    private static final int COUNT = 18;
    private static final int ENTRIES = 20;
    private static final int ENTRY_BYTES = 12;
    private static final int BYTES_MAX = 64 << 10;

    private ParentLocator() {}

    /// Returns the parent. Without a relative path, it is expected in the child's directory.
    static Parent parent(HostFile file, Place item) throws BlockException {
        int length = (int) Math.min(BYTES_MAX, item.bytes());
        Fields list = Fields.read(file, "VHDX", item.start(), length, ByteOrder.LITTLE_ENDIAN);
        list.require(length >= ENTRIES, "the parent locator is too short");
        int end = ENTRIES + (list.bytes().getShort(COUNT) & 0xffff) * ENTRY_BYTES;
        list.require(end <= length, "the parent locator has more entries than fit into it");
        String beside = "";
        String relative = "";
        List<String> ids = new ArrayList<>();
        for (int at = ENTRIES; at < end; at += ENTRY_BYTES) {
            String value = text(list, at + 4, at + 10).replace('\\', '/').replace("\0", "");
            switch (text(list, at, at + 8)) {
                case "relative_path" -> relative = value.startsWith("./") ? value.substring(2) : value;
                case "absolute_win32_path", "volume_path" -> beside = value.substring(value.lastIndexOf('/') + 1);
                case "parent_linkage" -> ids.addFirst(guid(value));
                case "parent_linkage2" -> ids.add(guid(value));
                default -> {}
            }
        }
        return new Parent(relative.isEmpty() ? beside : relative, "DataWriteGuid", List.copyOf(ids));
    }

    private static String guid(String text) {
        return text.replaceAll("[{}]", "").toLowerCase(Locale.ROOT);
    }

    private static String text(Fields list, int offset, int length) throws BlockException {
        long start = list.u32(offset);
        int bytes = list.bytes().getShort(length) & 0xffff;
        list.require(start + bytes <= list.bytes().limit(), "an entry of the parent locator points outside it");
        byte[] text = new byte[bytes];
        list.bytes().get((int) start, text);
        return new String(text, StandardCharsets.UTF_16LE);
    }
}
