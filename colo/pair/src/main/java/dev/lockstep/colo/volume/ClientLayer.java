package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.graph.Gate;
import java.util.Optional;

/// The encryption between a volume and each of its clients on one host. Its methods run on event loops, and must not
/// block.
public interface ClientLayer {
    /// Returns the disk that a client sees of a stored one. It is never closed.
    BlockDevice over(String disk, Gate stored);

    /// Returns why new clients are refused at present; empty if they are admitted.
    default Optional<String> refusal() {
        return Optional.empty();
    }
}
