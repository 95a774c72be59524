/// What a node knows about the copies of its disk.
///
/// An [AttachedPeer] is a copy that receives the primary's writes. [OutOfSyncTracker] has the ranges in which the
/// copies may differ, and stores them in the write-intent bitmap.
@NullMarked
package dev.lockstep.colo.tracking;

import org.jspecify.annotations.NullMarked;
