package dev.lockstep.colo.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;

/// Runs local I/O that may hang, so that it times out and does not keep its caller from a handover.
@FunctionalInterface
public interface IoGuard {
    /// Runs I/O without a time-out.
    IoGuard NONE = (_, io) -> io.run();

    /// Runs `io`, which may continue on another thread after this method has thrown.
    ///
    /// @param subject the file, for messages
    void run(String subject, IoAction<BlockException> io) throws BlockException;
}
