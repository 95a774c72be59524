package dev.lockstep.image;

import dev.lockstep.block.Urls;
import dev.lockstep.block.overlay.MapHeader;
import dev.lockstep.qmp.Json;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// The metadata in an overlay's map.
public record OverlayFacts(MapHeader header) implements FormatFacts {
    @Override
    public long bytes() {
        return header.size();
    }

    @Override
    public int clusterBytes() {
        return header.clusterBytes();
    }

    @Override
    public @Nullable String backingFile() {
        return header.backingFile().isEmpty() ? null : header.backingFile();
    }

    @Override
    public @Nullable String backingFormat() {
        return header.backingFormat().isEmpty() ? null : header.backingFormat();
    }

    /// An overlay is consistent without being closed.
    @Override
    public boolean isDirty() {
        return false;
    }

    @Override
    public ObjectNode specific() {
        return Json.object().put("data-file", Urls.redact(header.dataFile())).put("generation", header.generation());
    }
}
