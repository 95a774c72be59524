package dev.lockstep.block.quorum;

import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.OpenChild;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// A child that a program opens and closes itself, and has handed to the quorum.
record OwnedChild(QuorumChild child) implements ChildSource {
    @Override
    public String name() {
        return child.node();
    }

    @Override
    public @Nullable Path file() {
        return null;
    }

    @Override
    public OpenChild open() {
        return new OpenChild(child.node(), child.gate());
    }

    @Override
    public boolean isOwned() {
        return true;
    }

    @Override
    public boolean close() {
        return false;
    }
}
