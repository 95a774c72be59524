package dev.lockstep.block.quorum;

import java.io.IOException;

/// Formats or resizes the storage of a new child. It runs after a child in the same place has been closed.
@FunctionalInterface
public interface Preparation {
    Preparation NONE = () -> {};

    void run() throws IOException;
}
