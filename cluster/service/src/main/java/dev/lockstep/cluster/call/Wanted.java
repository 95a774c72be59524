package dev.lockstep.cluster.call;

import dev.lockstep.qmp.Caller;
import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// Is asked before a command's first step that discards data. The checks before it can take minutes, and an operator
/// who has interrupted the command relies on the data from then on.
public interface Wanted {
    /// Fails if the command has been interrupted. It does not block.
    void require() throws IOException;

    /// Returns a check that fails once a command's client is known to have left.
    static Wanted by(@Nullable Caller caller) {
        return () -> {
            if (caller != null && caller.hasLeft()) {
                throw new IOException("the command was interrupted");
            }
        };
    }
}
