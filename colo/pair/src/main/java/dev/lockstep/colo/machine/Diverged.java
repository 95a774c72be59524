package dev.lockstep.colo.machine;

import java.util.BitSet;

/// The write-intent bitmap of a former primary: the regions in which it may hold writes that its peer lacks.
///
/// @param lastSynced the generation in which the peer was last in sync
public record Diverged(Nonce lastSynced, BitSet regions) {
    /// Whether a resync has cleared marks since the peer was last in sync. The regions then do not cover the writes
    /// that a failover to the state before that resync has dropped.
    public boolean isOfUnfinishedResync(Identity own) {
        return own.containsSince(lastSynced.inverted(), own.generation());
    }
}
