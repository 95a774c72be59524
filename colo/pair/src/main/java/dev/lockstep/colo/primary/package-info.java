/// The role of the primary.
///
/// [PrimaryExecutor] carries out the state machine's actions with the parts in `colo.replication` and
/// `colo.resync`. `PeerSessions` attaches peers while the guest runs. An attached peer receives every write, and a
/// resync copies the out-of-sync blocks in the background.
///
/// `Verifier` compares all in-sync copies, on request and periodically. `ChecksumBackfill` uses it to give checksums
/// to the blocks that have none.
@NullMarked
package dev.lockstep.colo.primary;

import org.jspecify.annotations.NullMarked;
