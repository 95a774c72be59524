/// The quorum driver: identical copies of one disk on several children.
///
/// A [dev.lockstep.block.quorum.QuorumDevice] sends every write, zero, discard and flush to all
/// children in parallel, and succeeds if at least *threshold* of them do. A read either returns the
/// data on which *threshold* children agree, or that of the first child that does not fail.
///
/// A child that fails or is outvoted causes a [dev.lockstep.block.quorum.QuorumEvent.ReportBad]. Where it
/// has missed a write, it has no vote until it is up to date again. A request that misses the threshold
/// causes a [dev.lockstep.block.quorum.QuorumEvent.Failure].
///
/// **Overlapping requests** could reach the children in different orders, and a vote could see a
/// write that only some have completed. Writes, and votes that may repair a child, therefore lock their
/// range exclusively. A discard could leave the children different, so it is sent as a zero request
/// that may unmap.
///
/// `docs/design/quorum.md` describes the state and the recovery. The primary of a replicated pair has
/// other acknowledgement rules and uses its own device.
@NullMarked
package dev.lockstep.block.quorum;

import org.jspecify.annotations.NullMarked;
