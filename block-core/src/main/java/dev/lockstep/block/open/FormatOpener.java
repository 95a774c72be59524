package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.DiskFormat.Parts;
import dev.lockstep.block.graph.Gate;
import java.util.HashMap;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// Opens an image of a [DiskFormat].
///
/// | option | meaning |
/// |---|---|
/// | `file` | the image file |
/// | `backing` | the backing image; by default the one that the image names |
/// | `extents` | options for the extent files that the image names |
record FormatOpener(DiskFormat format) implements Opener {
    @Override
    public Opening read(NodeOptions options) throws BlockException {
        Edge file = options.storage("file");
        ImpliedEdge below = options.backing();
        ImpliedEdge extents = options.extents();
        Map<String, String> formatOptions = new HashMap<>();
        for (String name : format.options()) {
            String value = options.textOrNull(name);
            formatOptions.put(name, value == null ? "" : value);
        }
        boolean readOnly = options.common().readOnly();
        Parts parts = new Parts() {
            @Override
            public Gate file() {
                return file.gate();
            }

            @Override
            public String filename() {
                return "";
            }

            @Override
            public String option(String name) {
                return formatOptions.getOrDefault(name, "");
            }

            @Override
            public boolean readOnly() {
                return readOnly;
            }

            @Override
            public @Nullable Gate backing(String name, String backingFormat) throws BlockException {
                return below.open(name, backingFormat);
            }

            @Override
            public boolean needsBackingName() {
                return below.isNamedByImage();
            }

            @Override
            public @Nullable Gate fileOf(Gate backing, String backingFormat) {
                return below.fileOf(backing, backingFormat);
            }

            @Override
            public Gate extent(String name) throws BlockException {
                Gate extent = extents.open(name, "raw");
                if (extent == null) {
                    throw options.invalid("the image cannot be opened without its extent files");
                }
                return extent;
            }
        };
        return () -> format.open(parts).device();
    }
}
