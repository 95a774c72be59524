package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;

/// A device whose options may not find the same file again, because the file was renamed or replaced.
public interface Reopenable {
    /// Keeps the underlying file open, even after the device closes.
    Hold hold() throws BlockException;

    /// A reference that keeps a file open until it is closed.
    interface Hold extends AutoCloseable {
        /// Wraps an opening so that the device's file name resolves to the held file.
        Change.Opening within(Change.Opening opening);

        @Override
        void close();
    }
}
