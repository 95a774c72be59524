package dev.lockstep.cluster.snapshot;

import java.io.Closeable;
import java.io.IOException;

/// The frozen file systems of a guest or of mounts. Closing it thaws them, as do the loss of this process and a time
/// limit, but only [#thaw] confirms that the freeze has lasted. Not thread-safe.
public interface Frozen extends Closeable {
    /// Returns when the file systems are thawed.
    ///
    /// @throws IOException also if the time limit had ended the freeze before
    void thaw() throws IOException;
}
