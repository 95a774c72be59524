package dev.lockstep.colo.machine;

import java.util.BitSet;

/// The write-intent bitmap of a former primary: the regions in which it may hold writes that its peer lacks.
///
/// @param lastSynced the generation in which the peer was last in sync
/// @hidden
public record Diverged(Nonce lastSynced, BitSet regions) {}
