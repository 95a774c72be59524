/// The copy of out-of-sync ranges to a peer while the guest runs.
///
/// A [ResyncTask] chooses the ranges and their pace, and [ResyncIo] compares and copies each one.
@NullMarked
package dev.lockstep.colo.resync;

import org.jspecify.annotations.NullMarked;
