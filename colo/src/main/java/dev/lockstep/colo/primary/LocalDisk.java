package dev.lockstep.colo.primary;

import dev.lockstep.block.graph.Gate;

/// A node's own disk, as the data path of either role uses it.
///
/// @param gate the disk. An error of a request here is reported to the state machine
/// @param unreported the same disk, for reads whose errors a rewrite may cure
/// @hidden
public record LocalDisk(Gate gate, Gate unreported, OutOfSyncTracker outOfSync) {}
