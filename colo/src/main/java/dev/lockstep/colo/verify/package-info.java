/// The comparison of all in-sync copies while the guest runs.
///
/// [Verifier] runs verifications on request and in the background. [ChecksumBackfill] uses them to give checksums to
/// the blocks that have none.
@NullMarked
package dev.lockstep.colo.verify;

import org.jspecify.annotations.NullMarked;
