/// The quorum driver: identical copies of one disk on several children.
///
/// A [dev.lockstep.block.quorum.QuorumDevice] sends every write, zero, discard and flush to all
/// children in parallel, and succeeds if at least *threshold* of them do. A read either returns the
/// data on which *threshold* children agree, or that of the first child that does not fail.
///
/// A child that fails or is outvoted causes a [dev.lockstep.block.quorum.QuorumEvent.ReportBad] and
/// is used again for the next request. A request that misses the threshold causes a
/// [dev.lockstep.block.quorum.QuorumEvent.Failure].
///
/// **Overlapping requests** could reach the children in different orders, and a vote could see a
/// write that only some have completed. Writes therefore lock their range exclusively until all
/// children are done. Votes lock theirs shared, or exclusively if they may repair a child. A
/// discard could leave the children different, so it is sent as a zero request that may unmap.
///
/// This is QEMU's general-purpose quorum. The primary of a replicated pair has stricter
/// acknowledgement rules and uses its own device.
@NullMarked
package dev.lockstep.block.quorum;

import org.jspecify.annotations.NullMarked;
