package dev.lockstep.image;

import dev.lockstep.block.format.DiskFormat.Facts;
import dev.lockstep.qmp.Json;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// The metadata of an image of a [dev.lockstep.block.format.DiskFormat].
///
/// @param bytes the virtual size
public record TableFacts(long bytes, Facts facts) implements FormatFacts {
    @Override
    public int clusterBytes() {
        return facts.clusterBytes();
    }

    @Override
    public @Nullable String backingFile() {
        return facts.backingFile();
    }

    @Override
    public @Nullable String backingFormat() {
        return facts.backingFormat();
    }

    @Override
    public boolean isDirty() {
        return facts.isDirty();
    }

    @Override
    public @Nullable ObjectNode specific() {
        return facts.specific().isEmpty() ? null : Json.of(facts.specific());
    }
}
