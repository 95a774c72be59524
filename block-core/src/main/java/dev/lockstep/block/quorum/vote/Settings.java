package dev.lockstep.block.quorum.vote;

import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// The settings that the vote and the admission depend on. The option of the same name explains each.
///
/// @param presentThreshold changes only with the members, while no request is in flight
/// @param votes whether a read that no checksum confirms asks all children, and not only the first
/// @param writes whether the quorum may change its children and its state
public record Settings(
        AtomicInteger presentThreshold,
        boolean votes,
        boolean blkverify,
        boolean writes,
        Duration ioTimeout,
        boolean keepsState,
        @Nullable String preferred) {
    public int threshold() {
        return presentThreshold.get();
    }

    /// Whether any two sets of children that reach the threshold have a child in common.
    public boolean isMajorityOf(int children) {
        return threshold() > children / 2;
    }
}
