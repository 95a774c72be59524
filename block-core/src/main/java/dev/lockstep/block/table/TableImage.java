package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.DiskFormat.Facts;
import dev.lockstep.block.format.DiskFormat.Image;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import org.jspecify.annotations.Nullable;

/// Opens images that consist of one file with an allocation table.
public final class TableImage {
    private TableImage() {}

    /// Opens an image that needs no header update before its first write.
    public static Image open(
            String format, HostFile file, TableLayout layout, @Nullable Gate below, boolean readOnly, Facts facts)
            throws BlockException {
        return open(format, file, layout, below, readOnly, facts, () -> {});
    }

    /// Opens an image whose header has been parsed.
    ///
    /// @param format the format's name
    /// @param firstChange runs before the first write
    /// @param below the backing image, or null
    public static Image open(
            String format,
            HostFile file,
            TableLayout layout,
            @Nullable Gate below,
            boolean readOnly,
            Facts facts,
            Pages.Preparation firstChange)
            throws BlockException {
        Backing backing = new Backing(below);
        TableMap map = new TableMap(file, layout, backing, firstChange);
        TableDevice.openLog(file, map, readOnly);
        return new Image(
                new TableDevice(format, file, map, backing, readOnly),
                facts,
                (repair, listener) -> TableChecker.check(map, repair, listener));
    }
}
