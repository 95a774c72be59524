package dev.lockstep.colo.disk;

import java.io.IOException;

/// A copy of a running replica's files in another directory, which follows the replica's writes. It has no image under
/// its final name until [#finish] has completed it. Thread-safe.
public interface ReplicaCopy extends AutoCloseable {
    /// Whether so little is left that [#finish] is brief. It does not block.
    ///
    /// @throws IOException if the copy has failed
    boolean isReady() throws IOException;

    /// Copies the rest after the replica has stopped cleanly. A replica can then start on the copy as it would have
    /// on its own files, also after a power failure.
    void finish() throws IOException, InterruptedException;

    /// Whether the copy has been closed, and no longer changes its directory. It does not block.
    boolean hasEnded();

    /// Ends the copy, and leaves its files. It does not block.
    @Override
    void close();
}
