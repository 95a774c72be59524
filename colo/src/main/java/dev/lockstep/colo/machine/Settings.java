package dev.lockstep.colo.machine;

import java.util.Optional;

/// What is fixed for the life of a process.
///
/// @param rejoins whether this side, when it leads, takes a peer on again by itself that it lost
/// @param answerNanos how long an unanswered request to the peer may stay so while the peer is
///     alive: slow I/O is not death
/// @param volatileBuffers whether the secondary's buffers do not survive the process
/// @param sameDisk whether what was stored before the process began is about the disk that it has
/// @param wholeIn what [Node#wholeIn] begins with
/// @param arbitrated whether an arbiter decides which side goes on without the other
public record Settings(
        OnPeerLoss onPeerLoss,
        boolean rejoins,
        long answerNanos,
        boolean volatileBuffers,
        boolean sameDisk,
        Optional<Nonce> wholeIn,
        Checkpoints checkpoints,
        boolean arbitrated) {
    /// Whether writes wait for a peer that is taken on again unasked. They need it while it is copied
    /// to as well: otherwise one that comes and fails again would release them.
    boolean waitsForPeer() {
        return rejoins && onPeerLoss == OnPeerLoss.STOP;
    }

    /// The same for a process that finds the log of another one.
    Settings after(Optional<Nonce> whole) {
        return new Settings(
                onPeerLoss, rejoins, answerNanos, volatileBuffers, sameDisk, whole, checkpoints, arbitrated);
    }

    /// Those of a side that only does what it is asked.
    public Settings(OnPeerLoss onPeerLoss, long answerNanos, boolean volatileBuffers) {
        this(onPeerLoss, false, answerNanos, volatileBuffers, true, Optional.empty(), Checkpoints.WHEN_ASKED, false);
    }
}
