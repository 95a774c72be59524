package dev.lockstep.colo.link;

import dev.lockstep.block.BlockException;

/// Looks up the addresses of the other nodes. Thread-safe.
public interface MemberAddresses {
    /// Returns the addresses of a member.
    ///
    /// @throws BlockException if the member has been removed, which can happen while its session is in use
    Peer require(String member) throws BlockException;
}
