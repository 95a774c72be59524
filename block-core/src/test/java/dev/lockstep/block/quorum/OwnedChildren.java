package dev.lockstep.block.quorum;

import dev.lockstep.block.quorum.vote.ChildSource;

/// Lets the tests of other packages add an open child to a quorum.
public final class OwnedChildren {
    private OwnedChildren() {}

    public static ChildSource of(QuorumChild child) {
        return new OwnedChild(child);
    }
}
