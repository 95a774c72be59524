package dev.lockstep.colo;

import dev.lockstep.block.Closer;
import java.io.IOException;

/// A stack of resources that are closed in reverse order, each once.
///
/// @deprecated not part of replication; use try-with-resources
@Deprecated
public final class Closing implements AutoCloseable {
    private final Closer closer = new Closer();

    /// Adds a resource, which will be closed before all those added earlier.
    public <T extends AutoCloseable> T add(T resource) {
        return closer.add(resource);
    }

    /// Closes all resources, even if some fail, and throws the first failure.
    @Override
    public void close() throws IOException {
        closer.close();
    }
}
