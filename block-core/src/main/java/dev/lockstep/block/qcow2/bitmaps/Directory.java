package dev.lockstep.block.qcow2.bitmaps;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.qcow2.layout.BitmapEntry;
import dev.lockstep.block.qcow2.layout.BitmapsExtension;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// An image's bitmap directory.
///
/// @param offset its file offset, or 0 if it is empty and not stored
record Directory(long offset, List<BitmapEntry> entries) {
    /// The directory of an image without bitmaps.
    static final Directory NONE = new Directory(0, List.of());

    Directory {
        entries = List.copyOf(entries);
        if ((offset == 0) != entries.isEmpty()) {
            throw new IllegalArgumentException("a bitmap directory at " + offset);
        }
    }

    /// Returns the entries by the offsets of their bitmap tables.
    Map<Long, BitmapEntry> byTable() {
        return entries.stream().collect(Collectors.toMap(BitmapEntry::tableOffset, it -> it, (first, _) -> first));
    }

    /// Returns a copy in which all entries that do not match `but` are flagged as in use.
    Directory inUse(Predicate<BitmapEntry> but) {
        return new Directory(
                offset,
                entries.stream()
                        .map(entry -> but.test(entry) ? entry : entry.withFlags(true, entry.auto()))
                        .toList());
    }

    /// Durably writes this directory over `before` if they differ, and returns it.
    Directory replacing(Directory before, HostFile file) throws BlockException {
        if (!equals(before)) {
            write(file);
            file.sync();
        }
        return this;
    }

    void write(HostFile file) throws BlockException {
        file.write(offset, encoded());
    }

    ByteBuffer encoded() {
        return BitmapEntry.encodeDirectory(entries);
    }

    /// Returns the header extension that points to this directory.
    @Nullable
    BitmapsExtension extension() {
        return offset == 0
                ? null
                : new BitmapsExtension(entries.size(), encoded().remaining(), offset);
    }
}
