package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// A child that is never open.
record MissingChild(String name) implements ChildSource {
    @Override
    public @Nullable Path file() {
        return null;
    }

    @Override
    public OpenChild open() throws BlockException {
        throw new BlockException(BlockException.Kind.GONE, name + " is missing");
    }

    @Override
    public boolean close() {
        return true;
    }
}
